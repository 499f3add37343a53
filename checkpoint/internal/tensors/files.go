package tensors

import (
	"cmp"
	"errors"
	"io"
	"slices"
)

// maxBytes bounds what is read of one checkpoint, its lists of tensors included. It has room for the list of some 15,000 tensors.
const maxBytes = 4 << 20

var (
	errBudget    = errors.New("the sample has read as much as it may")
	errMalformed = errors.New("the file is malformed, or of an unknown format")
)

// File is a file of a checkpoint. Path is relative to the checkpoint, or the file's name if it is the checkpoint.
type File struct {
	Path string
	Size int64
	Data io.ReaderAt
}

// budget is the number of bytes that may still be read.
type budget struct{ left int }

type meteredReader struct {
	io.ReaderAt
	*budget
}

func (r meteredReader) ReadAt(p []byte, offset int64) (int, error) {
	if len(p) > r.left {
		return 0, errBudget
	}
	r.left -= len(p)
	return r.ReaderAt.ReadAt(p, offset)
}

func (b *budget) open(f File) *io.SectionReader {
	return io.NewSectionReader(meteredReader{f.Data, b}, 0, f.Size)
}

// directory has the files of a checkpoint, sorted by path.
type directory struct {
	files []File
	picks *Picks
	budget
}

// find returns the contents of a file. A file that is missing is empty.
func (d *directory) find(path string) *io.SectionReader {
	i, isThere := slices.BinarySearchFunc(d.files, path, func(f File, path string) int { return cmp.Compare(f.Path, path) })
	if !isThere {
		return d.open(File{})
	}
	return d.open(d.files[i])
}

// section returns a range of bytes, which is empty unless all of it exists.
func section(r *io.SectionReader, offset, length int64) *io.SectionReader {
	if offset < 0 || length < 0 || offset > r.Size()-length {
		return io.NewSectionReader(r, 0, 0)
	}
	return io.NewSectionReader(r, offset, length)
}

// readAt reads exactly length bytes.
func readAt(r *io.SectionReader, offset, length int64) ([]byte, error) {
	if length < 0 || length > maxBytes {
		return nil, errBudget
	}
	data := make([]byte, length)
	_, err := io.ReadFull(section(r, offset, length), data)
	return data, err
}

// littleEndian reads a number of at most eight bytes.
func littleEndian(data []byte) (n uint64) {
	for _, b := range slices.Backward(data) {
		n = n<<8 | uint64(b)
	}
	return n
}
