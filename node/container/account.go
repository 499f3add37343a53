package container

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/nss"
)

const (
	// rootHome is HOME with --container-remap-root.
	rootHome = "/root"
	// maxAccountFileBytes bounds what is read of an image's passwd and group: about 100,000 entries.
	maxAccountFileBytes = 8 << 20
)

// account is the job's user.
type account struct {
	name, group, home string
	uid, gid          int
}

func (s *session) account() account {
	a := account{uid: os.Getuid(), gid: os.Getgid(), home: cmp.Or(s.plan.GetHome(), "/")}
	a.name = cmp.Or(s.plan.GetUser(), "user"+strconv.Itoa(a.uid))
	if strings.Contains(a.home, ":") { // the separator of passwd
		a.home = "/"
	}
	a.group = a.name
	if group, err := nss.System.GroupName(uint32(a.gid)); err == nil {
		a.group = group
	}
	return a
}

// addAccount writes passwd and group into the layer. They are files rather than mounts, so that package managers can replace them.
func (l layer) addAccount(image *os.File, a account) error {
	etc, err := l.copyUpDirs(image, "/etc")
	if err != nil {
		return err
	}
	if etc == l.upper() {
		etc = filepath.Join(etc, "etc")
		if err := makeDir(etc, 0o755); err != nil {
			return err
		}
	}
	passwd := cmp.Or(readImageFile(image, "etc/passwd"), "root:x:0:0:root:/root:/bin/sh\n")
	if a.uid != 0 {
		passwd = withEntry(passwd, fmt.Sprintf("%s:x:%d:%d::%s:/bin/sh", a.name, a.uid, a.gid, a.home))
	}
	group := cmp.Or(readImageFile(image, "etc/group"), "root:x:0:\n")
	if a.gid != 0 {
		group = withEntry(group, fmt.Sprintf("%s:x:%d:", a.group, a.gid))
	}
	if err := writeReadable(filepath.Join(etc, "passwd"), passwd); err != nil {
		return err
	}
	return writeReadable(filepath.Join(etc, "group"), group)
}

// readImageFile returns the content of a regular file of an image, or "" if there is no such file.
func readImageFile(image *os.File, path string) string {
	file, err := openInRoot(image, path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOCTTY)
	if err != nil {
		return ""
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	data, _ := io.ReadAll(io.LimitReader(file, maxAccountFileBytes))
	return string(data)
}

// withEntry puts an entry into the text of passwd or group, in place of the entries with its name. It comes first, so that it wins
// over an entry with the same id, whose name the image's packages may still need.
func withEntry(text, entry string) string {
	name, _, _ := strings.Cut(entry, ":")
	var result strings.Builder
	result.WriteString(entry + "\n")
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, name+":") {
			result.WriteString(line)
		}
	}
	return result.String()
}

func writeReadable(path, text string) error {
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		return err
	}
	return os.Chmod(path, 0o644)
}
