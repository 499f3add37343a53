package tagcodec

import (
	"reflect"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// fieldTag is what a struct tag such as `protobuf:"varint,3,opt,name=uid,proto3"` says.
type fieldTag struct {
	number   protowire.Number
	isVarint bool
	// hasPresence is set for an optional field, whose empty value is encoded.
	hasPresence bool
}

// parseTag returns false for a field that this codec leaves to the library.
func parseTag(field reflect.StructField) (fieldTag, bool) {
	text := field.Tag.Get("protobuf")
	encoding, rest, _ := strings.Cut(text, ",")
	digits, _, _ := strings.Cut(rest, ",")
	number, err := strconv.Atoi(digits)
	isSupported := (encoding == "varint" || encoding == "bytes") && field.Type.Kind() != reflect.Map
	if err != nil || !isSupported {
		return fieldTag{}, false
	}
	return fieldTag{protowire.Number(number), encoding == "varint", strings.HasSuffix(text, ",oneof")}, true
}

func isBytes(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8
}

func isMessage(t reflect.Type) bool {
	return t.Kind() == reflect.Pointer && t.Elem().Kind() == reflect.Struct
}
