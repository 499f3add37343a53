package yamlproto

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	slurm "github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

func messageLines(message protoreflect.Message) []string {
	var lines []string
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		if message.Has(fields.Get(i)) {
			lines = append(lines, FieldLines(message, fields.Get(i))...)
		}
	}
	return lines
}

// FieldLines writes one field of a message, also if it is not set.
func FieldLines(message protoreflect.Message, field protoreflect.FieldDescriptor) []string {
	key, value := Key(field), message.Get(field)
	if text, ok := Inline(field, value); ok {
		return []string{key + ": " + text}
	}
	lines := []string{key + ":"}
	if !field.IsList() {
		for _, line := range messageLines(value.Message()) {
			lines = append(lines, "  "+line)
		}
		return lines
	}
	for i := range value.List().Len() {
		entry := messageLines(value.List().Get(i).Message())
		if len(entry) == 0 {
			entry = []string{"{}"}
		}
		lines = append(lines, "  - "+entry[0])
		for _, line := range entry[1:] {
			lines = append(lines, "    "+line)
		}
	}
	return lines
}

// Inline writes a field's value on one line. It returns false for messages that have contents.
func Inline(field protoreflect.FieldDescriptor, value protoreflect.Value) (string, bool) {
	if isTime(field) {
		return value.Message().Interface().(*timestamppb.Timestamp).AsTime().Format(time.RFC3339), true
	}
	if !field.IsList() {
		if field.Message() != nil {
			return "{}", proto.Size(value.Message().Interface()) == 0
		}
		return formatScalar(field, value, false), true
	}
	list := value.List()
	if field.Message() != nil {
		return "[]", list.Len() == 0
	}
	items := make([]string, list.Len())
	for i := range items {
		items[i] = formatScalar(field, list.Get(i), true)
	}
	return "[" + strings.Join(items, ", ") + "]", true
}

func formatScalar(field protoreflect.FieldDescriptor, value protoreflect.Value, inList bool) string {
	switch field.Kind() {
	case protoreflect.StringKind:
		return quote(value.String(), inList)
	case protoreflect.BytesKind:
		return quote(base64.StdEncoding.EncodeToString(value.Bytes()), inList)
	case protoreflect.EnumKind:
		if known := field.Enum().Values().ByNumber(value.Enum()); known != nil {
			return quote(enumWord(known), inList)
		}
	}
	switch unitOf(field) {
	case seconds:
		return formatDuration(value.Uint() * 1000)
	case milliseconds:
		return formatDuration(value.Uint())
	case mebibytes:
		return slurm.WholeSize(value.Uint())
	default:
		return value.String()
	}
}

var (
	plainWord = lazyregexp.New(`^[A-Za-z/_]([\w./@+,\[\] -]*[\w./@+\]-])?$`)
	// reservedWord is what other YAML tools would not read as text.
	reservedWord = lazyregexp.New(`^(?i:y|n|yes|no|on|off|true|false|null)$`)
)

// Quote writes a string as a YAML scalar.
func Quote(text string) string { return quote(text, false) }

func quote(text string, inList bool) string {
	breaksList := inList && strings.ContainsAny(text, ",[]")
	if plainWord.MatchString(text) && !reservedWord.MatchString(text) && !breaksList {
		return text
	}
	return strconv.Quote(text) // YAML has all of Go's escapes.
}

// formatDuration writes milliseconds in the largest unit that leaves a whole number.
func formatDuration(ms uint64) string {
	if ms == 0 {
		return "0s"
	}
	for _, name := range []string{"d", "h", "m", "s"} {
		if size := uint64(millisecondsOf[name]); ms%size == 0 {
			return fmt.Sprintf("%d%s", ms/size, name)
		}
	}
	return fmt.Sprintf("%dms", ms)
}
