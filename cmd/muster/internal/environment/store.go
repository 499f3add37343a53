package environment

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/filelock"
	"github.com/muster-hpc/muster/proto/containerspec"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// store is the directory with the versions of a partition, as the partition was when it was read.
type store struct{ *apiv1.Partition }

// version is stored beside its image, without the fields that a listing adds.
type version struct {
	Number  uint32    `json:"version"`
	Base    uint32    `json:"base"`
	Time    time.Time `json:"time,omitzero"`
	User    string    `json:"user"`
	Message string    `json:"message"`

	Image     string `json:"image,omitempty"`
	IsCurrent bool   `json:"current,omitempty"`
	Jobs      int    `json:"jobs,omitempty"`
}

func (s store) dir() string                { return filepath.Join(s.EnvironmentDir, s.Name) }
func (s store) image(number uint32) string { return containerspec.ImageOfVersion(s.Partition, number) }
func (s store) note(number uint32) string {
	return strings.TrimSuffix(s.image(number), "sqsh") + "json"
}

// lock creates the directory if need be, but not environment_dir, whose storage may not be mounted. Every user's jobs read it,
// whatever the admin's umask is.
func (s store) lock() (unlock func() error, _ error) {
	defer syscall.Umask(syscall.Umask(0o022))
	if err := os.Mkdir(s.dir(), 0o755); err == nil {
		shareDir(s.dir())
	} else if !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("%w; create %s on shared storage, writable for you", err, s.EnvironmentDir)
	}
	file, err := openShared(filepath.Join(s.dir(), "lock"))
	if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("%w; ask the owner of %s to make it and its lock writable for you, "+
			"with `chgrp -R` to a group of admins and `chmod -R g+rwX`", err, s.dir())
	}
	if err != nil {
		return nil, err
	}
	if err = filelock.Lock(file, syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		err = fmt.Errorf("the environment of partition %s is being changed; try again after that (`squeue --name=%s` shows an edit)", s.Name, editJobName)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file.Close, nil
}

// versions begins with version 0, and ends with the newest.
func (s store) versions() ([]version, error) {
	entries, err := os.ReadDir(s.dir())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	all := []version{{Message: "the partition's container_image"}}
	for _, entry := range entries {
		number, _ := strconv.ParseUint(strings.TrimSuffix(entry.Name(), ".sqsh"), 10, 32)
		if number == 0 || entry.Name() != filepath.Base(s.image(uint32(number))) {
			continue
		}
		var v version
		if text, err := os.ReadFile(s.note(uint32(number))); err == nil {
			_ = json.Unmarshal(text, &v) // The image is usable without its note.
		}
		v.Number = uint32(number)
		all = append(all, v)
	}
	for i, v := range all {
		all[i].Image, all[i].IsCurrent = s.image(v.Number), v.Number == s.EnvironmentVersion
	}
	slices.SortFunc(all, func(a, b version) int { return cmp.Compare(a.Number, b.Number) })
	return all, nil
}

// add gives a saved image the next number. Unlike a rename, a link replaces nothing where the lock holds on one machine only.
func (s store) add(saved string, v version) (number uint32, _ error) {
	all, err := s.versions()
	if err = cmp.Or(err, os.Chmod(saved, 0o644)); err != nil {
		return 0, err
	}
	v.Number = max(all[len(all)-1].Number, s.EnvironmentVersion) + 1
	for err = os.Link(saved, s.image(v.Number)); errors.Is(err, fs.ErrExist); err = os.Link(saved, s.image(v.Number)) {
		v.Number++
	}
	if err != nil {
		return 0, err
	}
	text, err := json.Marshal(v)
	if err != nil {
		return 0, err
	}
	return v.Number, atomicfile.WriteDurable(s.note(v.Number), text, 0o644)
}
