package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

const (
	// Extension ends the names that Muster gives to archives.
	Extension = ".mbak"
	// ScheduledSuffix ends the names of scheduled backups.
	ScheduledSuffix = "-scheduled" + Extension

	s3Scheme = "s3://"
	// maxObjects bounds a listing. It is ten times what the longest retention keeps for five controllers.
	maxObjects = 100_000
)

// Store is a flat collection of archives.
type Store interface {
	// Put stores what write produces, replacing any object of that name, and returns its size. If write fails, nothing changes.
	Put(ctx context.Context, name string, write func(io.Writer) error) (int64, error)
	// Get opens an object. The error wraps fs.ErrNotExist if there is none.
	Get(ctx context.Context, name string) (io.ReadCloser, error)
	// List returns all objects, also those that are no backups.
	List(ctx context.Context) ([]Object, error)
	// Delete removes an object, if it exists.
	Delete(ctx context.Context, name string) error
	// Location returns the path or URL of an object; of the store itself for an empty name.
	Location(name string) string
}

// Object is a file in a store.
type Object struct {
	Name     string
	Size     int64
	Modified time.Time
}

// IsS3 reports whether a location is an S3 URL.
func IsS3(location string) bool { return strings.HasPrefix(location, s3Scheme) }

// Open returns the store at a directory or at "s3://BUCKET/PREFIX". It does not access it.
func Open(location string, options S3Options) (Store, error) {
	if IsS3(location) {
		return openBucket(location, options)
	}
	if scheme, _, isURL := strings.Cut(location, "://"); isURL {
		return nil, fmt.Errorf("%s:// is not supported: give a path or s3://BUCKET/PREFIX, and an S3 server's URL with --s3-endpoint", scheme)
	}
	if location == "" {
		return nil, errors.New("the location of the backup is empty: give a path or s3://BUCKET/PREFIX")
	}
	path, err := filepath.Abs(location)
	if err != nil {
		return nil, err
	}
	return Directory{Path: path}, nil
}

var unsafeInName = lazyregexp.New(`[^A-Za-z0-9_.-]`)

// FileName returns the name that Muster gives to an archive. The names of one cluster sort by time.
func FileName(header backup.Header) string {
	name := fmt.Sprintf("muster-%.40s-%.8s-%s-%.64s", header.ClusterName, header.ClusterID,
		header.Time.UTC().Format("20060102T150405Z"), header.Controller)
	name = unsafeInName.ReplaceAllString(name, "_")
	if header.Scheduled {
		return name + ScheduledSuffix
	}
	return name + Extension
}

func tooManyObjects(location string) error {
	return fmt.Errorf("%s holds more than %d files: keep backups in a directory or prefix of their own", location, maxObjects)
}

// countingWriter counts the bytes that pass.
type countingWriter struct {
	out   io.Writer
	count int64
}

func (w *countingWriter) Write(data []byte) (int, error) {
	n, err := w.out.Write(data)
	w.count += int64(n)
	return n, err
}
