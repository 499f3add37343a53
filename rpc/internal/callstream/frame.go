package callstream

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"google.golang.org/protobuf/encoding/protowire"
)

const (
	// PathSuffix follows the procedure's path.
	PathSuffix = "/stream1"
	// maxMessageBytes bounds a request. A larger one would delay the calls behind it, and gains little from the stream.
	maxMessageBytes = 64 << 10
	// maxHeaderBytes bounds a call's headers; a token has about 1 KiB.
	maxHeaderBytes = 16 << 10
	// maxCallFrameBytes leaves room for the numbers and lengths around both.
	maxCallFrameBytes = maxMessageBytes + 2*maxHeaderBytes
	// maxCalls bounds the unanswered calls of one stream: as many as fill one log entry.
	maxCalls = 1024
	// readBufferBytes is the size of an HTTP/2 frame.
	readBufferBytes = 16 << 10
)

// The kinds of frames from the client.
const (
	kindCancel = iota
	kindCall
	kindCallWithHeaders
)

var errMalformedFrame = errors.New("malformed frame on a call stream")

func readFrame(reader *bufio.Reader, maxBytes uint64) (*frameParser, error) {
	size, err := binary.ReadUvarint(reader)
	if err != nil {
		return nil, err
	}
	if size > maxBytes {
		return nil, fmt.Errorf("%w: it has %d bytes, and the limit is %d", errMalformedFrame, size, maxBytes)
	}
	frame := &frameParser{rest: make([]byte, size)}
	_, err = io.ReadFull(reader, frame.rest)
	return frame, err
}

// frameParser takes values from the front of a frame. After an error it returns zero values.
type frameParser struct {
	rest []byte
	err  error
}

func (p *frameParser) takeNumber() uint64 {
	number, size := protowire.ConsumeVarint(p.rest)
	p.advance(size)
	return number
}

func (p *frameParser) takeString() string {
	text, size := protowire.ConsumeString(p.rest)
	p.advance(size)
	return text
}

func (p *frameParser) advance(size int) {
	if size < 0 {
		p.rest = nil
		p.err = errMalformedFrame
		return
	}
	p.rest = p.rest[size:]
}
