package replica

import (
	"os"

	"github.com/hashicorp/raft"
)

const (
	// prefillBytes is written at a time. It serves about fifty small entries, and delays one commit by about a millisecond.
	prefillBytes = 256 << 10
	// smallWriteBytes is the size up to which a write is worth a prefill. Larger ones would use it up at once.
	smallWriteBytes = 32 << 10
)

// prefiller writes zeros to the pages that bolt will use next. bolt grows its file as a hole, and the fdatasync after a write into a
// hole must also store the file system's new block map, which takes up to three times as long.
//
// It must not run during a write transaction. It touches only pages beyond those that the meta pages count, which hold nothing.
type prefiller struct {
	path string
	// filledTo is the offset up to which this process has filled the file.
	filledTo int64
	// writesUntilCheck spares most writes the look at the meta pages.
	writesUntilCheck int
}

// prepareFor fills ahead if the entries are small and little is left. Errors are ignored: bolt meets and reports the same ones.
func (p *prefiller) prepareFor(entries []*raft.Log) {
	const checkEvery = 8
	size := 0
	for _, entry := range entries {
		size += len(entry.Data)
	}
	if size > smallWriteBytes {
		return
	}
	if p.writesUntilCheck > 0 {
		p.writesUntilCheck--
		return
	}
	p.writesUntilCheck = checkEvery
	_ = p.fillAhead()
}

func (p *prefiller) fillAhead() error {
	file, err := os.OpenFile(p.path, os.O_RDWR, 0) // closing it keeps bolt's lock, which is a flock
	if err != nil {
		return err
	}
	defer file.Close()
	used, pageSize, err := readUsedBytes(file)
	if err != nil || p.filledTo > used+prefillBytes/2 {
		return err
	}
	info, err := file.Stat()
	if err != nil {
		return err
	}
	zeros := make([]byte, pageSize) // a larger write makes the kernel cache, and later write back, larger units
	begin := max(used, p.filledTo)
	end := min(begin+prefillBytes, info.Size())
	for offset := begin; offset+pageSize <= end; offset += pageSize {
		if _, err := file.WriteAt(zeros, offset); err != nil {
			return err
		}
		p.filledTo = offset + pageSize
	}
	return nil
}

// readUsedBytes returns where the pages end that either meta page counts.
func readUsedBytes(file *os.File) (used, pageSize int64, err error) {
	first, err := readMetaPage(file, 0)
	if err != nil {
		return 0, 0, err
	}
	pageSize = int64(le.Uint32(first[8:]))
	second, err := readMetaPage(file, pageSize)
	if err != nil {
		return 0, 0, err
	}
	pages := max(le.Uint64(first[40:]), le.Uint64(second[40:]))
	return int64(pages) * pageSize, pageSize, nil
}
