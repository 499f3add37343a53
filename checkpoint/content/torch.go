package content

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strings"
)

// torch.save writes a ZIP archive: an entry data.pkl with the structure, then one for each tensor, and the list of all of them at the end.
// A file that was cut off has no list.
const (
	zipEntry     = "PK\x03\x04"
	zipListed    = "PK\x01\x02"
	zipEnd       = "PK\x05\x06"
	zipEnd64     = "PK\x06\x06"
	zipEndSize   = 22
	zipEnd64Tail = 20 + 56 // the locator and the record before it
	maxComment   = 65535
)

// Archive is a file that torch.save wrote, or several in a row.
type Archive struct {
	r    io.ReaderAt
	size int64
	list list
}

// list is where an archive's list of contents lies.
type list struct{ offset, size uint64 }

// OpenArchive checks that a file of so many bytes is whole. The error is Torn, ErrUnknown if torch.save did not write it or did so in its older
// format, which has no end, or that of the reader.
func OpenArchive(r io.ReaderAt, size int64) (*Archive, error) {
	head, err := readAt(r, 0, 512)
	if err != nil {
		return nil, err
	}
	switch {
	case len(bytes.Trim(head, "\x00")) == 0:
		return nil, Torn("it starts with zeros, which is typical after a power failure")
	case !bytes.HasPrefix(head, []byte(zipEntry)):
		return nil, ErrUnknown
	}
	a := &Archive{r: r, size: size}
	// A comment may follow the end; torch.save writes none, other tools do.
	for _, n := range []int64{zipEndSize + zipEnd64Tail, zipEndSize + zipEnd64Tail + maxComment} {
		n = min(n, size)
		tail, err := readAt(r, size-n, int(n))
		if err != nil {
			return nil, err
		}
		var ok bool
		if a.list, ok = findList(tail, uint64(size)); !ok {
			continue
		}
		first, err := readAt(r, int64(a.list.offset), len(zipListed))
		if err != nil {
			return nil, err
		}
		if string(first) != zipListed {
			return nil, Torn("its central directory is not at the recorded offset")
		}
		return a, nil
	}
	return nil, cutOff
}

// Structure returns the beginning and the end of the pickled structure, at most n bytes each, to be searched for words. Both are nil if it can't be
// found.
func (a *Archive) Structure(n int64) (head, end []byte) {
	begin, size, ok := a.structure()
	if !ok {
		return nil, nil
	}
	n = min(n, size)
	head, err := readAt(a.r, begin, int(n))
	if err != nil {
		return nil, nil
	}
	end, err = readAt(a.r, begin+size-n, int(n))
	if err != nil {
		return nil, nil
	}
	return head, end
}

// structure returns where the pickled structure lies.
func (a *Archive) structure() (begin, size int64, ok bool) {
	listed, err := readAt(a.r, int64(a.list.offset), int(min(a.list.size, 4096)))
	if err != nil {
		return 0, 0, false
	}
	size, at, ok := findStructure(listed)
	if !ok {
		return 0, 0, false
	}
	local, err := readAt(a.r, at, 30)
	if err != nil || len(local) < 30 {
		return 0, 0, false
	}
	begin = at + 30 + int64(binary.LittleEndian.Uint16(local[26:])) + int64(binary.LittleEndian.Uint16(local[28:]))
	return begin, size, begin+size <= a.size
}

// maxSearched is how much of a structure is searched for words, in bytes: enough for 200,000 tensors.
const maxSearched = 64 << 20

// Lacks tells whether the pickled structure has none of the words, for certain: false too if it can't be found, read or searched as a whole.
func (a *Archive) Lacks(words ...string) bool {
	const piece = 1 << 20
	begin, size, ok := a.structure()
	if !ok || size > maxSearched {
		return false
	}
	longest := 0
	for _, w := range words {
		longest = max(longest, len(w))
	}
	for at := int64(0); at < size; at += piece {
		data, err := readAt(a.r, begin+at, int(min(piece+int64(longest), size-at))) // pieces overlap by a word
		if err != nil {
			return false
		}
		for _, w := range words {
			if bytes.Contains(data, []byte(w)) {
				return false
			}
		}
	}
	return true
}

// readAt reads up to n bytes; fewer at the end of the file.
func readAt(r io.ReaderAt, offset int64, n int) ([]byte, error) {
	data := make([]byte, n)
	n, err := r.ReadAt(data, offset)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return data[:n], err
}

// findList reads the end of a ZIP archive: where its list is. The tail is the file's last bytes. ok is false if there is no end, or one that
// speaks of more than the file has.
//
// In a file of several archives (a shard of PyTorch's distributed checkpoint) offsets count from the beginning of the last one, so that only
// the sizes can be checked: the list ends where the end record begins.
func findList(tail []byte, size uint64) (l list, ok bool) {
	i := bytes.LastIndex(tail, []byte(zipEnd))
	if i < 0 || len(tail)-i < zipEndSize {
		return l, false
	}
	end := tail[i:]
	if uint64(binary.LittleEndian.Uint16(end[20:])) != uint64(len(end)-zipEndSize) {
		return l, false
	}
	at := size - uint64(len(end)) // where the list ends
	l.size = uint64(binary.LittleEndian.Uint32(end[12:]))
	entries := uint64(binary.LittleEndian.Uint16(end[10:]))
	if i >= zipEnd64Tail && bytes.HasPrefix(tail[i-zipEnd64Tail:], []byte(zipEnd64)) {
		large := tail[i-zipEnd64Tail:]
		entries, l.size = binary.LittleEndian.Uint64(large[32:]), binary.LittleEndian.Uint64(large[40:])
		at -= zipEnd64Tail
	}
	if entries == 0 || l.size == 0 || l.size > at {
		return l, false
	}
	l.offset = at - l.size
	return l, true
}

// findStructure looks among the first entries of an archive's list for data.pkl: its size, and where it begins.
func findStructure(listed []byte) (size, at int64, ok bool) {
	const fixed = 46
	for len(listed) >= fixed && string(listed[:4]) == zipListed {
		name := int(binary.LittleEndian.Uint16(listed[28:]))
		rest := int(binary.LittleEndian.Uint16(listed[30:])) + int(binary.LittleEndian.Uint16(listed[32:]))
		if len(listed) < fixed+name+rest {
			break
		}
		if strings.HasSuffix(string(listed[fixed:fixed+name]), "data.pkl") {
			return int64(binary.LittleEndian.Uint32(listed[20:])), int64(binary.LittleEndian.Uint32(listed[42:])), true
		}
		listed = listed[fixed+name+rest:]
	}
	return 0, 0, false
}
