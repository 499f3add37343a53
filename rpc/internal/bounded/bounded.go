package bounded

import (
	"bytes"
	"context"
	"fmt"
	"io"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/rpc/internal/budget"
)

// messageBytes and valueBytes are about what a decoded message and an entry of a list take in memory, beyond their contents.
const messageBytes, valueBytes = 256, 16

// Limits bound one request.
type Limits struct {
	// Messages bounds the nested messages, and Values the entries of all lists together.
	Messages, Values int
	// Depth bounds the nesting of messages.
	Depth int
	// Entries bounds each list that has no row in EntriesOf.
	Entries   int
	EntriesOf map[protoreflect.FullName]int
	// Exempt is a proto package whose requests are not counted.
	Exempt protoreflect.FullName
	// InflatedBytes bounds a compressed request after decompression.
	InflatedBytes int
}

// Error says which limit a request exceeds.
type Error struct {
	// What was counted: a field's name, or a description.
	What  string
	Limit int
}

func (e *Error) Error() string {
	return fmt.Sprintf("the request has %d or more %s; the limit is %d: split it", e.Limit+1, e.What, e.Limit)
}

// Codecs returns the binary and the JSON codec. They return an *Error for a request that exceeds the limits.
func Codecs(limits Limits) []connect.Codec {
	return []connect.Codec{
		codec{connectproto.NewBinaryCodec(), &limits, (*counter).countBinary},
		codec{connectproto.NewJSONCodec(), &limits, (*counter).countJSON},
	}
}

type codec struct {
	connect.StableCodec
	limits *Limits
	count  func(*counter, protoreflect.MessageDescriptor, []byte) error
}

// UnmarshalRead implements connect.Codec.
func (c codec) UnmarshalRead(ctx context.Context, src io.Reader, target any) error {
	buffer, buffered := src.(*bytes.Buffer)
	if !buffered {
		buffer = new(bytes.Buffer)
		if _, err := buffer.ReadFrom(src); err != nil {
			return err
		}
	}
	claim := budget.ClaimOf(ctx)
	buffer, err := inflate(buffer, c.limits.InflatedBytes, claim)
	if err != nil {
		return err
	}
	message, ok := target.(proto.Message)
	if !ok {
		return c.StableCodec.UnmarshalRead(ctx, buffer, target)
	}
	descriptor := message.ProtoReflect().Descriptor()
	if descriptor.ParentFile().Package() == c.limits.Exempt {
		return c.StableCodec.UnmarshalRead(ctx, buffer, target)
	}
	counted := &counter{limits: c.limits, unknown: UnknownOf(ctx)}
	if err := c.count(counted, descriptor, buffer.Bytes()); err != nil {
		return err
	}
	if err := claim.Charge(counted.messages*messageBytes + counted.values*valueBytes); err != nil {
		return err
	}
	return c.StableCodec.UnmarshalRead(ctx, buffer, target)
}

// counter holds the totals of one request.
type counter struct {
	limits                  *Limits
	messages, values, depth int
	// unknown, if not nil, gets the unknown names of a JSON request. path leads to the value that is being counted.
	unknown *Unknown
	path    []pathStep
}

// enterMessage counts a nested message. The caller decrements depth at the message's end.
func (c *counter) enterMessage() error {
	c.messages++
	c.depth++
	if c.messages > c.limits.Messages {
		return &Error{"nested messages", c.limits.Messages}
	}
	if c.depth > c.limits.Depth {
		return &Error{"levels of nesting", c.limits.Depth}
	}
	return nil
}

// addEntries counts entries of a list that has length entries with them. field is nil for a list that the schema does not have.
func (c *counter) addEntries(field protoreflect.FieldDescriptor, added, length int) error {
	name, limit := "entries in a list", c.limits.Entries
	if field != nil {
		name = string(field.Name())
		if own, ok := c.limits.EntriesOf[field.FullName()]; ok {
			limit = own
		}
	}
	if length > limit {
		return &Error{name, limit}
	}
	c.values += added
	if c.values > c.limits.Values {
		return &Error{"entries in all its lists", c.limits.Values}
	}
	return nil
}
