package level

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// OfEncoded returns what Of returns for an encoded command, at a fraction of the cost: it visits only the fields that are there.
//
// It answers only for a plain encoding, as this program writes one: every field and enum value is known, and nothing is
// overwritten or dropped by decoding. Otherwise plain is false, and the caller must examine the decoded command.
func (l *Ladder) OfEncoded(command []byte) (level uint32, plain bool) {
	layout := l.commandLayout()
	level, hasOneof, plain := layout.scan(command, 0)
	if !hasOneof { // the command's only oneof is its operation
		return 0, false
	}
	return level, plain
}

const (
	// maxSlots bounds the singular fields of a message that can be scanned; a message with more is never plain.
	maxSlots = 128
	// maxScanDepth is far above the nesting of any command, and far below what would exhaust the stack.
	maxScanDepth = 64
)

// messageLayout has a message's fields by number.
type messageLayout struct {
	fields []*fieldLayout
}

type fieldLayout struct {
	level uint32
	wire  protowire.Type
	// slot is shared by fields that overwrite each other: a singular field itself, and the members of a oneof. -1 for a list.
	slot    int
	inOneof bool
	// dropsZero is set if a zero or empty value decodes to an absent field.
	dropsZero bool
	message   *messageLayout
	// enumLevels has the known values of an enum.
	enumLevels map[protoreflect.EnumNumber]uint32
}

func (l *Ladder) buildCommandLayout() *messageLayout {
	layout := l.buildLayout((&logv1.Command{}).ProtoReflect().Descriptor(), map[protoreflect.FullName]*messageLayout{})
	for number, level := range l.ops {
		layout.fields[number].level = max(layout.fields[number].level, level)
	}
	return layout
}

func (l *Ladder) buildLayout(message protoreflect.MessageDescriptor, built map[protoreflect.FullName]*messageLayout) *messageLayout {
	if layout := built[message.FullName()]; layout != nil {
		return layout
	}
	layout := &messageLayout{}
	built[message.FullName()] = layout
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		entry := &fieldLayout{
			level:     l.fields[field.FullName()],
			wire:      wireTypeOf(field),
			slot:      field.Index(),
			dropsZero: field.IsPacked() || (!field.HasPresence() && !field.IsList()),
		}
		if oneof := field.ContainingOneof(); oneof != nil {
			entry.slot = oneof.Fields().Get(0).Index()
			entry.inOneof = !oneof.IsSynthetic()
		}
		if field.IsList() {
			entry.slot = -1
		}
		if field.Message() != nil {
			entry.message = l.buildLayout(field.Message(), built)
		}
		if field.Enum() != nil {
			entry.enumLevels = map[protoreflect.EnumNumber]uint32{}
			values := field.Enum().Values()
			for j := range values.Len() {
				number := values.Get(j).Number()
				entry.enumLevels[number] = l.fields[values.ByNumber(number).FullName()]
			}
		}
		for len(layout.fields) <= int(field.Number()) {
			layout.fields = append(layout.fields, nil)
		}
		if entry.slot < maxSlots && !field.IsMap() {
			layout.fields[field.Number()] = entry
		}
	}
	return layout
}

// wireTypeOf returns -1, which matches nothing, for the kinds that no command uses.
func wireTypeOf(field protoreflect.FieldDescriptor) protowire.Type {
	kind := field.Kind()
	isDelimited := kind == protoreflect.StringKind || kind == protoreflect.BytesKind || kind == protoreflect.MessageKind
	if isDelimited || field.IsPacked() {
		return protowire.BytesType
	}
	switch kind {
	case protoreflect.BoolKind, protoreflect.EnumKind, protoreflect.Int32Kind, protoreflect.Uint32Kind, protoreflect.Sint32Kind,
		protoreflect.Int64Kind, protoreflect.Uint64Kind, protoreflect.Sint64Kind:
		return protowire.VarintType
	default:
		return -1
	}
}

// scan returns the highest level in an encoded message.
func (m *messageLayout) scan(encoded []byte, depth int) (level uint32, hasOneof, plain bool) {
	if depth > maxScanDepth {
		return 0, false, false
	}
	var taken [maxSlots]bool
	for len(encoded) > 0 {
		number, wire, tagSize := protowire.ConsumeTag(encoded)
		if tagSize < 0 || int(number) >= len(m.fields) {
			return 0, false, false
		}
		field := m.fields[number]
		if field == nil || field.wire != wire {
			return 0, false, false
		}
		if field.slot >= 0 {
			if taken[field.slot] {
				return 0, false, false
			}
			taken[field.slot] = true
		}
		valueLevel, valueSize, plain := field.scanValue(encoded[tagSize:], depth)
		if !plain {
			return 0, false, false
		}
		level = max(level, field.level, valueLevel)
		hasOneof = hasOneof || field.inOneof
		encoded = encoded[tagSize+valueSize:]
	}
	return level, hasOneof, true
}

// scanValue returns the highest level within the value at the front of encoded, and the value's size.
func (f *fieldLayout) scanValue(encoded []byte, depth int) (level uint32, size int, plain bool) {
	if f.wire == protowire.VarintType {
		value, size := protowire.ConsumeVarint(encoded)
		// Decoding cuts the value of a 32-bit field to its low half.
		if size < 0 || (f.dropsZero && uint32(value) == 0) {
			return 0, 0, false
		}
		level, known := f.enumLevels[protoreflect.EnumNumber(value)]
		return level, size, known || f.enumLevels == nil
	}
	content, size := protowire.ConsumeBytes(encoded)
	if size < 0 || (f.dropsZero && len(content) == 0) {
		return 0, 0, false
	}
	if f.message != nil {
		level, _, plain = f.message.scan(content, depth+1)
		return level, size, plain
	}
	for f.enumLevels != nil && len(content) > 0 {
		value, valueSize := protowire.ConsumeVarint(content)
		valueLevel, known := f.enumLevels[protoreflect.EnumNumber(value)]
		if valueSize < 0 || !known {
			return 0, 0, false
		}
		level = max(level, valueLevel)
		content = content[valueSize:]
	}
	return level, size, true
}
