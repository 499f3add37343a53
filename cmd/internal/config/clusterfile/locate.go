package clusterfile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/cmd/internal/config/yamlproto"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Locate puts the file's name, and the line that a refusal or a warning is about, before its message.
func (f *File) Locate(detail *apiv1.ErrorDetail) string {
	message := notation.Printable(detail.Sentence)
	if line := f.lineOf(detail); line > 0 {
		return fmt.Sprintf("%s:%d: %s", f.document.Name, line, message)
	}
	return fmt.Sprintf("%s: %s", f.document.Name, message)
}

// lineOf reads the subjects of the state machine: "partition gpu", "allow_qos of partition gpu", "settings.lease_ms",
// "account/physics". An entry that the file omits is located at its section.
func (f *File) lineOf(detail *apiv1.ErrorDetail) int {
	words := strings.FieldsFunc(detail.Sentence, func(r rune) bool { return strings.ContainsRune(` ,;:"'()`, r) })
	if before, name, found := strings.Cut(detail.Subject, "partition "); found {
		partition := findNamed(f.content.Partitions, name)
		key := cmp.Or(protoreflect.Name(strings.TrimSuffix(before, " of ")), partitionKeyIn(detail.Sentence))
		return cmp.Or(f.document.Line(partition, key), f.document.Line(partition, ""), f.sectionLine("partitions"))
	}
	if name, found := strings.CutPrefix(detail.Subject, "pool "); found {
		return cmp.Or(f.document.Line(findNamed(f.content.NodePools, name), ""), f.sectionLine("node_pools"))
	}
	if path, found := strings.CutPrefix(detail.Subject, "settings."); found {
		return f.settingLine(path, words)
	}
	kind, name, _ := strings.Cut(detail.Subject, "/")
	switch kind {
	case "account":
		return cmp.Or(f.lineInEntry(findNamed(f.content.Accounts, name), words), f.sectionLine("accounts"), f.sectionLine("qos"))
	case "qos":
		return cmp.Or(f.lineInEntry(findNamed(f.content.Qos, name), words), f.sectionLine("qos"))
	case "user":
		return cmp.Or(f.lineInEntry(findNamed(f.content.Users, name), words), f.sectionLine("users"))
	default:
		return f.sectionLine(protoreflect.Name(detail.Subject))
	}
}

// partitionKeyIn finds the key that a refusal of a partition is about. The state machine names only the partition.
func partitionKeyIn(message string) protoreflect.Name {
	switch {
	case strings.Contains(message, "default time"):
		return "default_time_s"
	case strings.Contains(message, "both the default"):
		return "is_default"
	case strings.Contains(message, "node"):
		return "nodes"
	default:
		return ""
	}
}

func (f *File) settingLine(path string, words []string) int {
	key, _, _ := strings.Cut(path, ".")
	switch key {
	case "licenses":
		return cmp.Or(mentionedLine(f, f.content.Licenses, words), f.sectionLine("licenses"))
	case "switches":
		return cmp.Or(mentionedLine(f, f.content.Topology, words), f.sectionLine("topology"))
	case "health_checks":
		if line := mentionedLine(f, f.content.Settings.GetHealthChecks(), words); line > 0 {
			return line
		}
	}
	return cmp.Or(f.document.Line(f.content.Settings, protoreflect.Name(key)), f.sectionLine("settings"))
}

// mentionedLine returns the line of the first entry that a message names.
func mentionedLine[M proto.Message](f *File, entries []M, words []string) int {
	sentence := strings.Join(words, " ")
	for _, entry := range entries {
		if strings.Contains(" "+sentence+" ", " "+nameOf(entry)+" ") {
			return f.document.Line(entry, "")
		}
	}
	return 0
}

// lineInEntry returns the line of the key whose value a message names last, or else the entry's own line.
func (f *File) lineInEntry(entry proto.Message, words []string) int {
	if !entry.ProtoReflect().IsValid() {
		return 0
	}
	for _, word := range slices.Backward(words) {
		if line := f.lineWithValue(entry.ProtoReflect(), word); line > 0 {
			return line
		}
	}
	return f.document.Line(entry, "")
}

func (f *File) lineWithValue(message protoreflect.Message, word string) int {
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		for _, value := range valuesOf(message, field) {
			if field.Message() != nil {
				if line := f.lineWithValue(value.Message(), word); line > 0 {
					return line
				}
				continue
			}
			isReference := field.Kind() == protoreflect.StringKind && field.Name() != "name"
			isText := field.Name() == "description" || field.Name() == "organization"
			if isReference && !isText && value.String() == word {
				return cmp.Or(f.document.Line(message.Interface(), field.Name()), f.document.Line(message.Interface(), ""))
			}
		}
	}
	return 0
}

// valuesOf returns the values of a field that is set: its elements if it is a list.
func valuesOf(message protoreflect.Message, field protoreflect.FieldDescriptor) []protoreflect.Value {
	if !message.Has(field) {
		return nil
	}
	if !field.IsList() {
		return []protoreflect.Value{message.Get(field)}
	}
	list := message.Get(field).List()
	values := make([]protoreflect.Value, list.Len())
	for i := range values {
		values[i] = list.Get(i)
	}
	return values
}

func nameOf(entry proto.Message) string {
	message := entry.ProtoReflect()
	return message.Get(yamlproto.NameField(message.Descriptor())).String()
}

// findNamed returns the entry with a name, or a nil message.
func findNamed[M proto.Message](entries []M, name string) M {
	var found M
	if i := slices.IndexFunc(entries, func(entry M) bool { return nameOf(entry) == name }); i >= 0 {
		found = entries[i]
	}
	return found
}
