package backup

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"io"
	"slices"
)

const (
	// frameData bounds a frame's data: large enough that checksums take no space, small enough for one RPC message.
	frameData = 256 << 10
	// framePrefix is the length and its complement. The complement tells a damaged length from a truncated file.
	framePrefix = 8
	// frameSuffix is the HMAC and the checksum.
	frameSuffix = 2 * sha256.Size
)

func hashFrame(h hash.Hash, previous checksum, frame []byte) checksum {
	h.Write(previous[:])
	h.Write(frame)
	return checksum(h.Sum(nil))
}

// frameWriter cuts a stream into frames, and writes each with one call.
type frameWriter struct {
	out            io.Writer
	authentication []byte
	previous       checksum
	// frame is the prefix, still blank, and the data so far.
	frame []byte
}

func newFrameWriter(out io.Writer, authentication []byte, headerSum checksum) *frameWriter {
	return &frameWriter{
		out:            out,
		authentication: authentication,
		previous:       headerSum,
		frame:          make([]byte, framePrefix, framePrefix+frameData+frameSuffix),
	}
}

func (w *frameWriter) Write(data []byte) (int, error) {
	written := 0
	for written < len(data) {
		n := min(len(data)-written, framePrefix+frameData-len(w.frame))
		w.frame = append(w.frame, data[written:written+n]...)
		written += n
		if len(w.frame) < framePrefix+frameData {
			break
		}
		if err := w.writeFrame(); err != nil {
			return written, err
		}
	}
	return written, nil
}

// Close writes the remaining data and the empty frame that ends the archive.
func (w *frameWriter) Close() error {
	if len(w.frame) > framePrefix {
		if err := w.writeFrame(); err != nil {
			return err
		}
	}
	return w.writeFrame()
}

func (w *frameWriter) writeFrame() error {
	frame := w.frame
	length := uint32(len(frame) - framePrefix)
	binary.BigEndian.PutUint32(frame, length)
	binary.BigEndian.PutUint32(frame[4:], ^length)
	mac := hashFrame(hmac.New(sha256.New, w.authentication), w.previous, frame)
	frame = append(frame, mac[:]...)
	w.previous = hashFrame(sha256.New(), w.previous, frame)
	frame = append(frame, w.previous[:]...)
	w.frame = frame[:framePrefix]
	_, err := w.out.Write(frame)
	return err
}

// frameReader yields the data of frames that it has checked. It returns io.EOF only at the end of a complete archive.
type frameReader struct {
	source io.Reader
	// authentication is nil if only the checksums are checked.
	authentication []byte
	previous       checksum
	// offset counts the bytes read from the archive.
	offset int64
	frame  []byte
	unread []byte
	// err is kept, because the layers above wrap it in messages of their own.
	err error
}

func (r *frameReader) Read(p []byte) (int, error) {
	if len(r.unread) == 0 && r.err == nil {
		r.unread, r.err = r.readFrame()
	}
	if r.err != nil {
		return 0, r.err
	}
	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

func (r *frameReader) readFrame() ([]byte, error) {
	start := r.offset
	r.frame = r.frame[:0]
	if err := r.extendFrame(framePrefix); err != nil {
		return nil, err
	}
	length := binary.BigEndian.Uint32(r.frame)
	if length != ^binary.BigEndian.Uint32(r.frame[4:]) || length > frameData {
		return nil, fmt.Errorf("%w: invalid frame length at byte %d", ErrDamaged, start)
	}
	if err := r.extendFrame(int(length) + frameSuffix); err != nil {
		return nil, err
	}
	macAt := framePrefix + int(length)
	sumAt := macAt + sha256.Size
	sum := hashFrame(sha256.New(), r.previous, r.frame[:sumAt])
	if sum != checksum(r.frame[sumAt:]) {
		return nil, fmt.Errorf("%w: the checksum of bytes %d to %d does not match", ErrDamaged, start, r.offset)
	}
	if r.authentication != nil {
		mac := hashFrame(hmac.New(sha256.New, r.authentication), r.previous, r.frame[:macAt])
		if !hmac.Equal(mac[:], r.frame[macAt:sumAt]) {
			return nil, fmt.Errorf("%w: it was written or altered by somebody who has only the public half of the recovery key", ErrForged)
		}
	}
	r.previous = sum
	if length == 0 {
		return nil, r.checkEnd()
	}
	return r.frame[framePrefix:macAt], nil
}

// extendFrame appends the archive's next bytes to the frame.
func (r *frameReader) extendFrame(count int) error {
	have := len(r.frame)
	r.frame = slices.Grow(r.frame, count)[:have+count]
	n, err := io.ReadFull(r.source, r.frame[have:])
	r.offset += int64(n)
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return fmt.Errorf("%w: it ends after %d bytes", ErrTruncated, r.offset)
	}
	return err
}

// checkEnd returns io.EOF if nothing follows the last frame.
func (r *frameReader) checkEnd() error {
	var extra [1]byte
	n, err := io.ReadFull(r.source, extra[:])
	if n > 0 {
		return fmt.Errorf("%w: other data follows its end at byte %d", ErrDamaged, r.offset)
	}
	return err
}
