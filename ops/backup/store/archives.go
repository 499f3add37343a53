package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/backup"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Archive is a backup in a store.
type Archive struct {
	Object
	// Location is its path or URL.
	Location string
	// Header is valid if Err is nil.
	Header backup.Header
	// Err says why the header could not be read.
	Err error
}

// Record returns the archive as the cluster's state records it. Host is where a file lies; it is ignored for S3.
func (a Archive) Record(host string) *apiv1.StoredBackup {
	if IsS3(a.Location) {
		host = ""
	}
	return &apiv1.StoredBackup{
		Location:  strings.ToValidUTF8(a.Location, "?"),
		Host:      host,
		Time:      timestamppb.New(a.Header.Time),
		SizeBytes: uint64(a.Size),
		Recipient: a.Header.Recipient,
	}
}

// Describe reads the header of an object.
func Describe(ctx context.Context, s Store, object Object) Archive {
	archive := Archive{Object: object, Location: s.Location(object.Name)}
	content, err := s.Get(ctx, object.Name)
	if err != nil {
		archive.Err = err
		return archive
	}
	defer content.Close()
	archive.Header, archive.Err = backup.ReadHeader(content)
	return archive
}

// Check reads a whole archive and verifies its checksums.
func Check(ctx context.Context, s Store, name string) error {
	content, err := s.Get(ctx, name)
	if err != nil {
		return err
	}
	defer content.Close()
	_, err = backup.Check(content)
	return err
}

// ListArchives returns the backups in a store, oldest first. Other files are left out unless they are named like a backup.
func ListArchives(ctx context.Context, s Store) ([]Archive, error) {
	objects, err := s.List(ctx)
	if err != nil {
		return nil, err
	}
	var archives []Archive
	for _, object := range objects {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		archive := Describe(ctx, s, object)
		wasDeleted := errors.Is(archive.Err, fs.ErrNotExist)
		mayBeOtherFile := errors.Is(archive.Err, backup.ErrNotBackup) || errors.Is(archive.Err, fs.ErrPermission)
		isOtherFile := mayBeOtherFile && !strings.HasSuffix(object.Name, Extension)
		if !wasDeleted && !isOtherFile {
			archives = append(archives, archive)
		}
	}
	slices.SortFunc(archives, func(a, b Archive) int {
		return cmp.Or(a.Header.Time.Compare(b.Header.Time), cmp.Compare(a.Name, b.Name))
	})
	return archives, nil
}

// OpenBackup opens a file or an S3 object, or the newest backup in a directory or under an S3 prefix. It returns the location
// of what it opened.
func OpenBackup(ctx context.Context, location string, options S3Options) (io.ReadCloser, string, error) {
	s, err := Open(location, options)
	if err != nil {
		return nil, "", err
	}
	if mayBeFile(location) {
		parent, name, err := openParent(location, options)
		if err != nil {
			return nil, "", err
		}
		content, err := parent.Get(ctx, name)
		mayBePrefix := IsS3(location) && errors.Is(err, fs.ErrNotExist) && !strings.HasSuffix(location, Extension)
		if !mayBePrefix {
			return content, parent.Location(name), err
		}
	}
	newest, err := findNewest(ctx, s)
	if err != nil {
		return nil, "", err
	}
	content, err := s.Get(ctx, newest.Name)
	return content, newest.Location, err
}

// findNewest never falls back to an older backup silently, and never chooses between clusters.
func findNewest(ctx context.Context, s Store) (Archive, error) {
	archives, err := ListArchives(ctx, s)
	if err != nil {
		return Archive{}, err
	}
	var newest Archive
	for _, archive := range archives {
		switch {
		case archive.Err != nil:
		case newest.Name != "" && archive.Header.ClusterID != newest.Header.ClusterID:
			return Archive{}, fmt.Errorf("%s holds backups of several clusters: name one backup; `muster backup list` shows them", s.Location(""))
		case newest.Name == "" || archive.Header.Compare(newest.Header) > 0:
			newest = archive
		}
	}
	for _, archive := range archives {
		if archive.Err != nil && !archive.Modified.Before(newest.Modified) {
			return Archive{}, fmt.Errorf("%s: %w; to use an older backup, name it", archive.Location, archive.Err)
		}
	}
	if newest.Name == "" {
		return Archive{}, fmt.Errorf("there is no backup in %s", s.Location(""))
	}
	return newest, nil
}

// mayBeFile is false for what is certainly a directory, a bucket or a prefix.
func mayBeFile(location string) bool {
	if strings.HasSuffix(location, "/") {
		return false
	}
	if IsS3(location) {
		return strings.Contains(strings.TrimPrefix(location, s3Scheme), "/")
	}
	info, err := os.Stat(location)
	return err != nil || !info.IsDir()
}

func openParent(location string, options S3Options) (Store, string, error) {
	parent, name := path.Split(location)
	s, err := Open(cmp.Or(parent, "."), options)
	return s, name, err
}

// Target is where a manual backup goes.
type Target struct {
	store Store
	// name is empty if the archive is named after its header.
	name string
}

// OpenTarget checks the place for a manual backup: a file, a directory, an S3 prefix, or an S3 object whose name ends with
// Extension. An existing file is accepted only if it is a backup or empty.
func OpenTarget(ctx context.Context, location string, options S3Options) (Target, error) {
	s, err := Open(location, options)
	if err != nil {
		return Target{}, err
	}
	isPrefix := IsS3(location) && !strings.HasSuffix(location, Extension)
	if isPrefix || !mayBeFile(location) {
		return Target{store: s}, nil
	}
	parent, name, err := openParent(location, options)
	if err != nil {
		return Target{}, err
	}
	if !IsS3(location) {
		err = checkReplaceable(ctx, parent, name)
	}
	return Target{store: parent, name: name}, err
}

func checkReplaceable(ctx context.Context, directory Store, name string) error {
	location := directory.Location(name)
	info, err := os.Lstat(location)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a regular file: choose another name", location)
	case info.Size() == 0:
		return nil
	}
	err = Describe(ctx, directory, Object{Name: name}).Err
	if errors.Is(err, backup.ErrNotBackup) || errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%s exists and is not a backup: choose another name", location)
	}
	return nil
}

// Save stores the archive that r yields, but only if it is complete and its checksums match.
func (t Target) Save(ctx context.Context, r io.Reader) (Archive, error) {
	var beginning bytes.Buffer
	header, err := backup.ReadHeader(io.TeeReader(r, &beginning))
	if err != nil {
		return Archive{}, err
	}
	name := cmp.Or(t.name, FileName(header))
	size, err := t.store.Put(ctx, name, func(w io.Writer) error {
		_, err := backup.Check(io.TeeReader(io.MultiReader(&beginning, r), w))
		return err
	})
	if err != nil {
		return Archive{}, err
	}
	return Archive{Object: Object{Name: name, Size: size}, Location: t.store.Location(name), Header: header}, nil
}
