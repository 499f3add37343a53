package snapshot

import (
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// schema describes a message's fields, indexed by number.
type schema struct{ fields []fieldSchema }

type fieldSchema struct {
	exists   bool
	wireType protowire.Type
	// message is set for a field that holds messages, enum for one that holds an enum.
	message *schema
	enum    protoreflect.EnumValueDescriptors
}

var recordSchema = sync.OnceValue(func() *schema {
	return buildSchema((&logv1.Record{}).ProtoReflect().Descriptor(), map[protoreflect.FullName]*schema{})
})

func buildSchema(message protoreflect.MessageDescriptor, built map[protoreflect.FullName]*schema) *schema {
	if s, isBuilt := built[message.FullName()]; isBuilt {
		return s
	}
	s := &schema{}
	built[message.FullName()] = s
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		described := fieldSchema{exists: true, wireType: wireTypeOf(field)}
		if field.Message() != nil {
			described.message = buildSchema(field.Message(), built)
		}
		if field.Enum() != nil {
			described.enum = field.Enum().Values()
		}
		for len(s.fields) <= int(field.Number()) {
			s.fields = append(s.fields, fieldSchema{})
		}
		s.fields[field.Number()] = described
	}
	return s
}

func wireTypeOf(field protoreflect.FieldDescriptor) protowire.Type {
	if field.IsPacked() {
		return protowire.BytesType
	}
	switch field.Kind() {
	case protoreflect.MessageKind, protoreflect.StringKind, protoreflect.BytesKind:
		return protowire.BytesType
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	}
	return protowire.VarintType
}

// IsKnown reports that the record last read certainly has no field or enum value that this program lacks. False proves nothing.
// It scans the encoding, which is several times faster than searching the decoded record by reflection.
func (r *Reader) IsKnown() bool { return recordSchema().covers(r.encoded) }

func (s *schema) covers(encoded []byte) bool {
	for len(encoded) > 0 {
		number, wireType, tagLength := protowire.ConsumeTag(encoded)
		if tagLength < 0 || int(number) >= len(s.fields) {
			return false
		}
		field := &s.fields[number]
		if !field.exists || field.wireType != wireType {
			return false
		}
		encoded = encoded[tagLength:]
		valueLength := protowire.ConsumeFieldValue(number, wireType, encoded)
		if valueLength < 0 || !field.covers(encoded[:valueLength]) {
			return false
		}
		encoded = encoded[valueLength:]
	}
	return true
}

// covers takes one well-formed value of the field's wire type.
func (f *fieldSchema) covers(value []byte) bool {
	switch {
	case f.message != nil:
		content, _ := protowire.ConsumeBytes(value)
		return f.message.covers(content)
	case f.enum != nil && f.wireType == protowire.VarintType:
		number, _ := protowire.ConsumeVarint(value)
		return f.enum.ByNumber(protoreflect.EnumNumber(number)) != nil
	}
	return f.enum == nil // a packed list of enum values is rare, and left to the caller
}
