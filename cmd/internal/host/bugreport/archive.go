package bugreport

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"io"
	"os"
	"path"
	"strings"
	"time"

	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// Archive is a tar.gz file that is being written. Close returns its first error.
type Archive struct {
	compressed *gzip.Writer
	files      *tar.Writer
	redactor   redactor
	err        error
}

// New begins an archive without the values of variables, which have the form NAME=VALUE.
func New(w io.Writer, variables []string) *Archive {
	compressed := gzip.NewWriter(w)
	return &Archive{compressed: compressed, files: tar.NewWriter(compressed), redactor: newRedactor(variables)}
}

// Add packs a text.
func (a *Archive) Add(name, text string) {
	text = a.redactor.redact(text)
	header := &tar.Header{Name: path.Join("muster-report", name), Mode: 0o644, Size: int64(len(text)), ModTime: time.Now().Truncate(time.Second)}
	if a.err = cmp.Or(a.err, a.files.WriteHeader(header)); a.err == nil {
		_, a.err = io.WriteString(a.files, text)
	}
}

// AddFile packs at most the last limit bytes of a file. It skips links and missing files.
func (a *Archive) AddFile(name, source string, limit int64) {
	if info, err := os.Lstat(source); err != nil || !info.Mode().IsRegular() {
		return
	}
	text := subprocess.ReadFileTail(source, limit)
	if int64(len(text)) == limit {
		_, text, _ = strings.Cut(text, "\n") // The end of a secret would not be recognised.
	}
	a.Add(name, text)
}

// Close completes the archive.
func (a *Archive) Close() error { return cmp.Or(a.err, a.files.Close(), a.compressed.Close()) }
