package tagcodec

import (
	"reflect"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Marshal is proto.Marshal, except that fields may come in another order.
func Marshal(message proto.Message) ([]byte, error) {
	if data, ok := appendMessage(nil, reflect.ValueOf(message)); ok {
		return data, nil
	}
	return proto.Marshal(message)
}

// IsEmpty reports whether no field of a message is set.
func IsEmpty(message proto.Message) bool {
	data, err := Marshal(message)
	return err == nil && len(data) == 0
}

// The functions below return false for what the library must encode.

func appendMessage(data []byte, pointer reflect.Value) ([]byte, bool) {
	if pointer.IsNil() {
		return data, true
	}
	message := pointer.Elem()
	for i := range message.NumField() {
		value := message.Field(i)
		isLibraryState := !value.CanInterface() && value.Kind() != reflect.Slice // the slice has the unknown fields
		if isLibraryState || value.IsZero() {
			continue
		}
		tag, ok := parseTag(message.Type().Field(i))
		if ok {
			data, ok = appendField(data, tag, value)
		}
		if !ok {
			return nil, false
		}
	}
	return data, true
}

func appendField(data []byte, tag fieldTag, value reflect.Value) ([]byte, bool) {
	switch {
	case value.Kind() != reflect.Slice:
		return appendValue(data, tag, value)
	case value.Len() == 0 && !tag.hasPresence:
		return data, true
	case isBytes(value.Type()):
		return appendValue(data, tag, value)
	case tag.isVarint:
		var packed []byte
		for i := range value.Len() {
			packed = protowire.AppendVarint(packed, toVarint(value.Index(i)))
		}
		return appendDelimited(data, tag, packed), true
	}
	ok := true
	for i := 0; ok && i < value.Len(); i++ {
		data, ok = appendValue(data, tag, value.Index(i))
	}
	return data, ok
}

func appendValue(data []byte, tag fieldTag, value reflect.Value) ([]byte, bool) {
	if isMessage(value.Type()) {
		inner, ok := appendMessage(nil, value)
		return appendDelimited(data, tag, inner), ok
	}
	value = reflect.Indirect(value) // an optional scalar
	switch {
	case tag.isVarint:
		data = protowire.AppendTag(data, tag.number, protowire.VarintType)
		return protowire.AppendVarint(data, toVarint(value)), true
	case value.Kind() == reflect.String:
		return appendDelimited(data, tag, []byte(value.String())), utf8.ValidString(value.String())
	}
	return appendDelimited(data, tag, value.Bytes()), true
}

func appendDelimited(data []byte, tag fieldTag, content []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(data, tag.number, protowire.BytesType), content)
}

func toVarint(value reflect.Value) uint64 {
	switch {
	case value.CanInt():
		return uint64(value.Int())
	case value.CanUint():
		return value.Uint()
	}
	return protowire.EncodeBool(value.Bool())
}
