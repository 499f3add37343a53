package msgtext

import (
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// textNames make a string field a text field, as its whole name or as its last word. New fields use "message".
var textNames = []string{"message", "sentence", "warnings"}

// otherTextFields hold text although their names do not say so.
var otherTextFields = []protoreflect.FullName{
	"muster.api.v1.Checkpoint.reason",
	"muster.api.v1.Condition.clears",
	"muster.api.v1.Condition.reason",
	"muster.api.v1.ErrorDetail.subject",
	"muster.api.v1.Member.quarantine",
	"muster.api.v1.Member.troubles",
	"muster.api.v1.Node.reason",
	"muster.api.v1.TaskExit.launch_error",
}

// Is reports whether a field holds message text.
func Is(field protoreflect.FieldDescriptor) bool {
	if field.Kind() != protoreflect.StringKind {
		return false
	}
	name := string(field.Name())
	lastWord := name[strings.LastIndexByte(name, '_')+1:]
	return slices.Contains(textNames, lastWord) || slices.Contains(otherTextFields, field.FullName())
}

// layout says where text can be in one type of message.
type layout struct {
	// text has the numbers of the message's own text fields.
	text []protowire.Number
	// nested has, by field number, the layouts of the submessages that can contain text.
	nested map[protowire.Number]*layout
}

// layouts has an entry for each type of message in a snapshot.
var layouts = sync.OnceValue(func() map[protoreflect.FullName]*layout {
	return collectLayouts((*logv1.Record)(nil).ProtoReflect().Descriptor())
})

func collectLayouts(root protoreflect.MessageDescriptor) map[protoreflect.FullName]*layout {
	all := make(map[protoreflect.FullName]*layout)
	var collect func(message protoreflect.MessageDescriptor) *layout
	collect = func(message protoreflect.MessageDescriptor) *layout {
		if known := all[message.FullName()]; known != nil {
			return known
		}
		l := &layout{nested: make(map[protowire.Number]*layout)}
		all[message.FullName()] = l
		for i := range message.Fields().Len() {
			field := message.Fields().Get(i)
			if Is(field) {
				l.text = append(l.text, field.Number())
			}
			if field.Message() == nil {
				continue
			}
			inner := collect(field.Message())
			if canContainText(field.Message(), make(map[protoreflect.FullName]bool)) {
				l.nested[field.Number()] = inner
			}
		}
		return l
	}
	collect(root)
	return all
}

// canContainText searches a type of message and the types within it. visited ends the search in types that contain themselves.
func canContainText(message protoreflect.MessageDescriptor, visited map[protoreflect.FullName]bool) bool {
	if visited[message.FullName()] {
		return false
	}
	visited[message.FullName()] = true
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		if Is(field) {
			return true
		}
		if field.Message() != nil && canContainText(field.Message(), visited) {
			return true
		}
	}
	return false
}

// AppendWithout appends to dst the encoding that a message would have with all its text fields empty. encoded must be a valid
// encoding of a type that snapshots hold.
//
// The result does not depend on which types can contain text, so a release that adds a text field computes the same digest for
// records that lack it. It works on bytes because every changed record is hashed, and a deep copy would cost far more.
func AppendWithout(dst []byte, message protoreflect.MessageDescriptor, encoded []byte) []byte {
	return layouts()[message.FullName()].appendWithoutText(dst, encoded)
}

func (l *layout) appendWithoutText(dst, encoded []byte) []byte {
	for len(encoded) > 0 {
		number, _, size := protowire.ConsumeField(encoded)
		field := encoded[:size]
		encoded = encoded[size:]
		if slices.Contains(l.text, number) {
			continue
		}
		inner := l.nested[number]
		if inner == nil {
			dst = append(dst, field...)
			continue
		}
		tagSize := protowire.SizeTag(number)
		contents, _ := protowire.ConsumeBytes(field[tagSize:])
		dst = append(dst, field[:tagSize]...)
		start := len(dst)
		dst = inner.appendWithoutText(dst, contents)
		var length [10]byte // the longest varint
		dst = slices.Insert(dst, start, protowire.AppendVarint(length[:0], uint64(len(dst)-start))...)
	}
	return dst
}
