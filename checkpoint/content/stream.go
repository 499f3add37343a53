package content

import "io"

// stream reads small numbers at a fraction of the cost of a bufio.Reader. After an error its methods return zero values.
type stream struct {
	from io.Reader
	// buffer holds the bytes from the offset passed on. Those before at are consumed.
	buffer []byte
	at     int
	passed int64
	err    error
}

func newStream(from io.Reader) stream {
	const bufferBytes = 256 << 10
	return stream{from: from, buffer: make([]byte, 0, bufferBytes)}
}

// offset returns the number of consumed bytes.
func (s *stream) offset() int64 { return s.passed + int64(s.at) }

// fill reports whether n more bytes are there, and has them in the buffer then. At the end, the error is io.EOF.
func (s *stream) fill(n int) bool {
	left := len(s.buffer) - s.at
	if left >= n || s.err != nil {
		return left >= n
	}
	whole := s.buffer[:cap(s.buffer)]
	copy(whole, s.buffer[s.at:])
	read, err := io.ReadAtLeast(s.from, whole[left:], n-left)
	if err == io.ErrUnexpectedEOF {
		err = io.EOF
	}
	s.buffer, s.passed, s.at, s.err = whole[:left+read], s.offset(), 0, err
	return err == nil
}

// bytes returns the next few bytes, which are valid until the next call.
func (s *stream) bytes(n int) []byte {
	if s.at+n > len(s.buffer) && !s.fill(n) {
		return nil
	}
	s.at += n
	return s.buffer[s.at-n : s.at]
}

// take reads a number of at most eight bytes, the lowest first.
func (s *stream) take(size int) (number uint64) {
	for i, b := range s.bytes(size) {
		number |= uint64(b) << (8 * i)
	}
	return number
}

func (s *stream) skip(n uint64) {
	for n > 0 && s.fill(1) {
		part := min(n, uint64(len(s.buffer)-s.at))
		s.at, n = s.at+int(part), n-part
	}
}
