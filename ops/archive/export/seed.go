package export

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/klauspost/compress/zstd"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// Dir returns where a controller with a data directory keeps its history.
func Dir(dataDir string) string { return filepath.Join(dataDir, "history") }

// SeedPath returns the file with a compressed export that the controller imports and then deletes.
func SeedPath(dataDir string) string { return filepath.Join(Dir(dataDir), "import.zst") }

// WriteSeed leaves the export that write produces in a data directory. The file appears only when it is complete and on disk.
func WriteSeed(dataDir string, write func(io.Writer) error) error {
	if err := os.MkdirAll(Dir(dataDir), 0o700); err != nil {
		return err
	}
	partial := SeedPath(dataDir) + ".partial"
	file, err := os.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(partial)
	if err := errors.Join(compress(file, write), file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := os.Rename(partial, SeedPath(dataDir)); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(Dir(dataDir)), atomicfile.SyncDir(dataDir))
}

func compress(w io.Writer, write func(io.Writer) error) error {
	compressor, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	return errors.Join(write(compressor), compressor.Close())
}

// ConsumeSeed passes the export that WriteSeed left to read, and deletes the file if read succeeds. Without a seed the error is
// fs.ErrNotExist.
func ConsumeSeed(dataDir string, read func(io.Reader) error) error {
	file, err := os.Open(SeedPath(dataDir))
	if err != nil {
		return err
	}
	defer file.Close()
	plain, err := zstd.NewReader(file, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer plain.Close()
	if err := read(plain); err != nil {
		return err
	}
	return os.Remove(file.Name())
}
