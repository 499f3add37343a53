package backup

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

const (
	magic = "muster-backup "
	// maxHeaderLine is many times a real header, and bounds what is read of a file that only begins like a backup.
	maxHeaderLine = 16 << 10
)

// checksum is a link in the chain of checksums that begins with the header's.
type checksum = [sha256.Size]byte

// ReadHeader reads the beginning of an archive. It needs no key, and may read beyond the header.
func ReadHeader(r io.Reader) (Header, error) {
	header, _, err := openFrames(r)
	return header, err
}

func writeHeader(w io.Writer, header Header) (checksum, error) {
	encoded, err := json.Marshal(header)
	if err != nil {
		return checksum{}, fmt.Errorf("encode the header: %w", err)
	}
	lines := fmt.Appendf(nil, "%s%d\n%s\n", magic, header.Format, encoded)
	sum := sha256.Sum256(lines)
	_, err = w.Write(fmt.Appendf(lines, "%x\n", sum))
	return sum, err
}

// openFrames reads the header, and returns a reader of the frames after it.
func openFrames(r io.Reader) (Header, *frameReader, error) {
	source := bufio.NewReaderSize(r, maxHeaderLine)
	if err := checkMagic(source); err != nil {
		return Header{}, nil, err
	}
	var lines [3][]byte
	for i := range lines {
		line, err := source.ReadSlice('\n')
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			return Header{}, nil, fmt.Errorf("%w: its header has no end", ErrDamaged)
		case err == io.EOF:
			return Header{}, nil, fmt.Errorf("%w: it ends within its header", ErrTruncated)
		case err != nil:
			return Header{}, nil, err
		}
		lines[i] = bytes.Clone(line)
	}
	sum := sha256.Sum256(bytes.Join(lines[:2], nil))
	if string(lines[2]) != hex.EncodeToString(sum[:])+"\n" {
		return Header{}, nil, fmt.Errorf("%w: the checksum of its header does not match", ErrDamaged)
	}
	header, err := decodeHeader(lines[0], lines[1])
	if err != nil {
		return Header{}, nil, err
	}
	offset := int64(len(lines[0]) + len(lines[1]) + len(lines[2]))
	return header, &frameReader{source: source, previous: sum, offset: offset}, nil
}

// checkMagic lets one wrong byte pass, which the header's checksum then reports as damage.
func checkMagic(source *bufio.Reader) error {
	beginning, err := source.Peek(len(magic))
	if err != nil && err != io.EOF {
		return err
	}
	wrongBytes := 0
	for i, b := range beginning {
		if b != magic[i] {
			wrongBytes++
		}
	}
	isShort := len(beginning) < len(magic)
	switch {
	case len(beginning) == 0:
		return fmt.Errorf("%w: it is empty", ErrNotBackup)
	case wrongBytes > 1, isShort && wrongBytes > 0:
		return fmt.Errorf("%w: it does not begin with %q", ErrNotBackup, magic[:len(magic)-1])
	}
	return nil
}

func decodeHeader(formatLine, headerLine []byte) (Header, error) {
	var format int
	if _, err := fmt.Sscanf(string(formatLine), magic+"%d\n", &format); err != nil || format < 1 {
		return Header{}, fmt.Errorf("%w: its first line names no format", ErrNotBackup)
	}
	if format > Format {
		return Header{}, fmt.Errorf("%w: it has format %d, and this program reads up to format %d", ErrNewerFormat, format, Format)
	}
	var header Header
	if err := json.Unmarshal(headerLine, &header); err != nil {
		return Header{}, fmt.Errorf("%w: its header cannot be decoded: %v", ErrDamaged, err)
	}
	return header, nil
}
