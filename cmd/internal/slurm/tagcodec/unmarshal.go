package tagcodec

import (
	"bytes"
	"reflect"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// maxDepth is the nesting from which the library decodes; it has its own bound.
const maxDepth = 16

// Unmarshal is proto.Unmarshal for a message that is empty.
func Unmarshal(data []byte, message proto.Message) error {
	return (&decoder{}).decode(data, reflect.ValueOf(message), &field{})
}

// UnmarshalShared is Unmarshal for a message that will only be read. Where a field has the same sub-message as at its previous
// occurrence, both point to one copy. Neighbouring jobs of a listing mostly have the same owner and request.
func UnmarshalShared(data []byte, message proto.Message) error {
	return (&decoder{shares: true}).decode(data, reflect.ValueOf(message), &field{})
}

// decoder remembers the fields of the types that it has met. Its methods return false for what the library must decode.
type decoder struct {
	shares bool
	depth  int
	types  map[reflect.Type]*fieldTable
}

// fieldTable has the fields that this codec handles.
type fieldTable struct {
	fields []field
	// places has each field's place in fields, from 1, by its number. Hashing the number would be a sixth of all decoding.
	places []uint16
}

func (t *fieldTable) find(number protowire.Number) *field {
	if number < 0 || int(number) >= len(t.places) || t.places[number] == 0 {
		return nil
	}
	return &t.fields[t.places[number]-1]
}

type field struct {
	fieldTag
	index int
	// inner is the table of the field's messages, once one was met.
	inner *fieldTable
	// previous is the sub-message of the field's last occurrence, and previousData its encoding.
	previous     reflect.Value
	previousData []byte
}

func (d *decoder) fieldsOf(t reflect.Type) *fieldTable {
	if table, known := d.types[t]; known {
		return table
	}
	table := &fieldTable{fields: make([]field, 0, t.NumField())}
	var highest protowire.Number
	for i := range t.NumField() {
		if tag, ok := parseTag(t.Field(i)); ok {
			table.fields = append(table.fields, field{fieldTag: tag, index: i})
			highest = max(highest, tag.number)
		}
	}
	table.places = make([]uint16, highest+1)
	for i, f := range table.fields {
		table.places[f.number] = uint16(i + 1)
	}
	if d.types == nil {
		d.types = map[reflect.Type]*fieldTable{}
	}
	d.types[t] = table
	return table
}

// decode fills the empty message that pointer points to, which is a value of the field f.
func (d *decoder) decode(data []byte, pointer reflect.Value, f *field) error {
	if f.inner == nil {
		f.inner = d.fieldsOf(pointer.Type().Elem())
	}
	d.depth++
	isDecoded := d.depth <= maxDepth && d.decodeFields(data, pointer.Elem(), f.inner)
	d.depth--
	if isDecoded {
		return nil
	}
	return proto.Unmarshal(data, pointer.Interface().(proto.Message)) // resets the message first
}

func (d *decoder) decodeFields(data []byte, message reflect.Value, table *fieldTable) bool {
	for len(data) > 0 {
		number, wireType, tagSize := protowire.ConsumeTag(data)
		f := table.find(number)
		if tagSize < 0 || f == nil {
			return false
		}
		data = data[tagSize:]
		size := -1
		switch {
		case wireType == protowire.VarintType && f.isVarint:
			size = decodeVarint(data, message.Field(f.index))
		case wireType == protowire.BytesType:
			var content []byte
			content, size = protowire.ConsumeBytes(data)
			if size >= 0 && !d.decodeDelimited(content, f, message.Field(f.index)) {
				return false
			}
		}
		if size < 0 {
			return false
		}
		data = data[size:]
	}
	return true
}

// decodeVarint returns how many bytes it has read, or a negative number.
func decodeVarint(data []byte, target reflect.Value) int {
	number, size := protowire.ConsumeVarint(data)
	switch value := nextValue(target); {
	case value.CanInt():
		value.SetInt(int64(number))
	case value.CanUint():
		value.SetUint(number)
	default:
		value.SetBool(protowire.DecodeBool(number))
	}
	return size
}

func (d *decoder) decodeDelimited(content []byte, f *field, target reflect.Value) bool {
	switch {
	case f.isVarint:
		return target.Kind() == reflect.Slice && decodePacked(content, target)
	case isMessage(target.Type()):
		return d.decodeSubMessage(content, f, target)
	}
	switch value := nextValue(target); value.Kind() {
	case reflect.Struct:
		return d.decode(content, value.Addr(), f) == nil
	case reflect.String:
		value.SetString(string(content))
		return utf8.Valid(content)
	default:
		value.SetBytes(append([]byte{}, content...))
		return true
	}
}

func (d *decoder) decodeSubMessage(content []byte, f *field, target reflect.Value) bool {
	if !target.IsNil() {
		return false // two occurrences must be merged
	}
	isRepeat := d.shares && f.previous.IsValid() && bytes.Equal(content, f.previousData)
	if !isRepeat {
		message := reflect.New(target.Type().Elem())
		if d.decode(content, message, f) != nil {
			return false
		}
		f.previous, f.previousData = message, content
	}
	target.Set(f.previous)
	return true
}

func decodePacked(content []byte, list reflect.Value) bool {
	for len(content) > 0 {
		size := decodeVarint(content, list)
		if size < 0 {
			return false
		}
		content = content[size:]
	}
	return true
}

// nextValue returns where a field's next value goes: a new element of a list, or what the field points to, or the field.
func nextValue(target reflect.Value) reflect.Value {
	if target.Kind() == reflect.Slice && !isBytes(target.Type()) {
		target.Grow(1)
		target.SetLen(target.Len() + 1)
		target = target.Index(target.Len() - 1)
	}
	if target.Kind() != reflect.Pointer {
		return target
	}
	if target.IsNil() {
		target.Set(reflect.New(target.Type().Elem()))
	}
	return target.Elem()
}
