package yamlproto

import (
	"fmt"
	"strings"

	"github.com/agnivade/levenshtein"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// unit is what a field's number counts, as the end of its name says.
type unit string

const (
	noUnit       unit = ""
	seconds      unit = "_s"
	milliseconds unit = "_ms"
	mebibytes    unit = "_mb"
)

func unitOf(field protoreflect.FieldDescriptor) unit {
	if field.Kind() != protoreflect.Uint32Kind && field.Kind() != protoreflect.Uint64Kind {
		return noUnit
	}
	for _, u := range []unit{seconds, milliseconds, mebibytes} {
		if strings.HasSuffix(string(field.Name()), string(u)) {
			return u
		}
	}
	return noUnit
}

// Key returns the key under which a field is written: "max_time" for max_time_s.
func Key(field protoreflect.FieldDescriptor) string {
	short := strings.TrimSuffix(string(field.Name()), string(unitOf(field)))
	short = strings.TrimPrefix(short, "is_")
	if field.ContainingMessage().Fields().ByName(protoreflect.Name(short)) != nil {
		return string(field.Name())
	}
	return short
}

var spelling = strings.NewReplacer("_", "", "-", "", " ", "", "licence", "license", "organisation", "organization")

// Fold maps the spellings of a key or an enum value to one.
func Fold(word string) string { return spelling.Replace(strings.ToLower(word)) }

// findField returns the field that a key names, or nil.
func findField(message protoreflect.MessageDescriptor, key string) protoreflect.FieldDescriptor {
	fields := message.Fields()
	if field := fields.ByName(protoreflect.Name(key)); field != nil {
		return field
	}
	folded := Fold(key)
	for i := range fields.Len() {
		field := fields.Get(i)
		if folded == Fold(string(field.Name())) || folded == Fold(Key(field)) {
			return field
		}
	}
	return nil
}

// Keys returns the keys of a message's fields.
func Keys(message protoreflect.MessageDescriptor) []string {
	keys := make([]string, message.Fields().Len())
	for i := range keys {
		keys[i] = Key(message.Fields().Get(i))
	}
	return keys
}

// UnknownKey records an error that suggests the nearest known key.
func (d *Document) UnknownKey(pair Pair, known []string) {
	d.ErrorAt(pair.Line, "unknown key %.60q; %s", pair.Key, Suggest(pair.Key, known))
}

// Suggest names the known word that is nearest to a wrong one, or all of them if none is near.
func Suggest(wrong string, known []string) string {
	folded := Fold(wrong)
	best, bestDistance := "", min(len(folded)/3+1, 4)+1
	for _, word := range known {
		tooLong := len(folded) > len(word)+bestDistance
		if tooLong {
			continue
		}
		if distance := levenshtein.ComputeDistance(folded, Fold(word)); distance < bestDistance {
			best, bestDistance = word, distance
		}
	}
	if best == "" {
		return "use one of: " + strings.Join(known, ", ")
	}
	return fmt.Sprintf("did you mean %q?", best)
}

// enumWord returns the word for an enum value: "requeue" for PREEMPT_MODE_REQUEUE.
func enumWord(value protoreflect.EnumValueDescriptor) string {
	zero := value.Parent().(protoreflect.EnumDescriptor).Values().Get(0)
	prefix := strings.TrimSuffix(string(zero.Name()), "UNSPECIFIED")
	return strings.ToLower(strings.TrimPrefix(string(value.Name()), prefix))
}

// isVerbatim reports whether blanks and commas are part of a field's values.
func isVerbatim(field protoreflect.FieldDescriptor) bool {
	return field.Name() == "command" || field.Name() == "description" || field.Name() == "organization"
}

// isHostList reports whether a string field holds names that may also be written as a list.
func isHostList(field protoreflect.FieldDescriptor) bool {
	return field.Name() == "nodes" || field.Name() == "keep_nodes" || field.Name() == "node_list" || field.Name() == "switches"
}

// allowsUnlimited reports whether leaving a field unset means "no limit" rather than "the default".
func allowsUnlimited(field protoreflect.FieldDescriptor) bool {
	switch field.ContainingMessage().Name() {
	case "Limits":
		return true
	case "Partition":
		return strings.HasPrefix(string(field.Name()), "max_")
	default:
		return false
	}
}

// NameField returns the field that identifies the entries of a list of messages, or nil if they have none.
func NameField(message protoreflect.MessageDescriptor) protoreflect.FieldDescriptor {
	first := message.Fields().Get(0)
	if first.Name() == "name" || first.Name() == "user" {
		return first
	}
	return nil
}
