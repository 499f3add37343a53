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

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/proto/imageref"
)

// FetchLocally unpacks an image into a directory of the user's own, on a host without a cache. The caller holds that directory's lock.
// removeUnused deletes the entries of a directory of images that no container uses.
func FetchLocally(ctx context.Context, reference, dir string, messages io.Writer, removeUnused func(images string) error) (image imagespec.Image, err error) {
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
	record := filepath.Join(s.request.Destination, RecordFile)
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

// RecordFile marks a locally fetched image as complete.
const RecordFile = "image.json"
