package image

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/container/named"
	"github.com/muster-hpc/muster/ops/imagespec"
	"github.com/muster-hpc/muster/proto/imageref"
)

// FetchLocally unpacks an image into a directory of the user's own, on a host without a cache. The caller holds that directory's lock.
// Other images there are deleted, unless a container uses them.
func FetchLocally(ctx context.Context, reference, dir string, messages io.Writer) (image imagespec.Image, err error) {
	s := &session{
		request: imagespec.Request{Reference: reference, DigestDir: filepath.Join(dir, "digests")},
		events:  json.NewEncoder(io.Discard), space: &space{ask: func(total int64) (int64, error) { return total, nil }},
	}
	if s.reference, err = imageref.Parse(reference); err != nil {
		return image, err
	}
	images := filepath.Join(dir, "images")
	if err := errors.Join(os.MkdirAll(images, 0o700), os.MkdirAll(s.request.DigestDir, 0o700)); err != nil {
		return image, err
	}
	if s.request.Digest, err = s.findDigest(ctx); err != nil {
		return image, err
	}
	if s.request.Digest == "" {
		return s.readDirectory()
	}
	s.request.Destination = filepath.Join(images, strings.ReplaceAll(s.request.Digest, ":", "-")) // A colon separates an overlay's layers.
	record := filepath.Join(s.request.Destination, recordFile)
	if text, err := os.ReadFile(record); err == nil && json.Unmarshal(text, &image) == nil {
		return image, nil
	}
	fmt.Fprintf(messages, "muster: unpacking %s into %s\n", reference, dir)
	if err := removeUnused(images); err != nil {
		return image, err
	}
	result, err := s.fetch(ctx)
	if err != nil {
		return image, errors.Join(err, removeUnused(images))
	}
	text, err := json.Marshal(result.Fetched)
	return *result.Fetched, errors.Join(err, os.WriteFile(record, text, 0o600))
}

// recordFile marks an image as complete.
const recordFile = "image.json"

func removeUnused(images string) error {
	entries, err := os.ReadDir(images)
	for _, entry := range entries {
		if root, missing := os.Open(filepath.Join(images, entry.Name(), imagespec.RootName)); missing == nil {
			isUsed := named.Lock(root, unix.LOCK_EX|unix.LOCK_NB) != nil
			if root.Close(); isUsed {
				continue
			}
		}
		_ = os.Remove(filepath.Join(images, entry.Name(), recordFile)) // An unfinished one has none.
		err = errors.Join(err, named.RemoveTree(images, entry.Name()))
	}
	return err
}
