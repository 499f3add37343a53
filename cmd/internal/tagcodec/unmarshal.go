package tagcodec

import (
	"reflect"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// maxDecodedBytes is the size from which the library is faster, its preparation included. It also bounds the depth of recursion.
const maxDecodedBytes = 16 << 10

// Unmarshal is proto.Unmarshal for a message that is empty.
func Unmarshal(data []byte, message proto.Message) error {
	if len(data) <= maxDecodedBytes && (decoder{}).decodeMessage(data, reflect.ValueOf(message).Elem()) {
		return nil
	}
	return proto.Unmarshal(data, message) // resets the message first
}

// decoder remembers the fields of the types that it has met. Its methods return false for what the library must decode.
type decoder map[reflect.Type][]fieldTag

// fieldsOf returns a tag for each struct field; the number is 0 where the codec does not handle the field.
func (d decoder) fieldsOf(t reflect.Type) []fieldTag {
	tags, known := d[t]
	if !known {
		tags = make([]fieldTag, t.NumField())
		for i := range tags {
			tags[i], _ = parseTag(t.Field(i))
		}
		d[t] = tags
	}
	return tags
}

func (d decoder) decodeMessage(data []byte, message reflect.Value) bool {
	tags := d.fieldsOf(message.Type())
	for len(data) > 0 {
		number, wireType, tagSize := protowire.ConsumeTag(data)
		i := slices.IndexFunc(tags, func(tag fieldTag) bool { return tag.number == number })
		if tagSize < 0 || i < 0 {
			return false
		}
		data = data[tagSize:]
		size := -1
		switch {
		case wireType == protowire.VarintType && tags[i].isVarint:
			size = decodeVarint(data, message.Field(i))
		case wireType == protowire.BytesType:
			size = d.decodeDelimited(data, tags[i], message.Field(i))
		}
		if size < 0 {
			return false
		}
		data = data[size:]
	}
	return true
}

// decodeVarint returns how many bytes it has read, or a negative number.
func decodeVarint(data []byte, field reflect.Value) int {
	number, size := protowire.ConsumeVarint(data)
	switch value := nextValue(field); {
	case value.CanInt():
		value.SetInt(int64(number))
	case value.CanUint():
		value.SetUint(number)
	default:
		value.SetBool(protowire.DecodeBool(number))
	}
	return size
}

// decodeDelimited returns how many bytes it has read, or a negative number.
func (d decoder) decodeDelimited(data []byte, tag fieldTag, field reflect.Value) int {
	content, size := protowire.ConsumeBytes(data)
	if size < 0 || !d.decodeContent(content, tag, field) {
		return -1
	}
	return size
}

func (d decoder) decodeContent(content []byte, tag fieldTag, field reflect.Value) bool {
	if tag.isVarint {
		return field.Kind() == reflect.Slice && decodePacked(content, field)
	}
	switch value := nextValue(field); value.Kind() {
	case reflect.Struct:
		return d.decodeMessage(content, value)
	case reflect.String:
		value.SetString(string(content))
		return utf8.Valid(content)
	default:
		value.SetBytes(append([]byte{}, content...))
		return true
	}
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

// nextValue returns where the field's next value goes: a new element of a list, or what the field points to, or the field.
func nextValue(field reflect.Value) reflect.Value {
	if field.Kind() == reflect.Slice && !isBytes(field.Type()) {
		field.Grow(1)
		field.SetLen(field.Len() + 1)
		field = field.Index(field.Len() - 1)
	}
	if field.Kind() != reflect.Pointer {
		return field
	}
	if field.IsNil() {
		field.Set(reflect.New(field.Type().Elem()))
	}
	return field.Elem()
}
