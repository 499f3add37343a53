package auditentry

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Bounds of one entry, which keep a record within a few KiB.
const (
	MaxSubjects     = 100
	MaxMessageBytes = 1024
	maxSubjectBytes = 300

	ellipsis = "..."
	jobKind  = "job"
)

// Entry describes one request.
type Entry struct {
	// Subjects have the form "kind/name".
	Subjects        []string
	OmittedSubjects uint32
	// Message has the fields that are set, as "name=value".
	Message string
	// IsAboutJobs is set for an action on jobs.
	IsAboutJobs bool
}

// Of describes a request. The action, such as "update_nodes", says what kind of subject a bare name is.
func Of(action string, request proto.Message) Entry {
	w := &writer{kind: kindOfAction(action)}
	w.writeFields(request.ProtoReflect())
	return w.finish()
}

// kindOfAction returns the action's noun in the singular.
func kindOfAction(action string) string {
	_, noun, _ := strings.Cut(action, "_")
	if noun == "certificates" {
		return "host"
	}
	return strings.TrimSuffix(noun, "s")
}

// writer collects an entry.
type writer struct {
	kind  string
	text  []byte
	entry Entry
}

func (w *writer) finish() Entry {
	w.entry.Message = shorten(string(w.text), MaxMessageBytes)
	w.entry.IsAboutJobs = w.kind == jobKind
	return w.entry
}

// shorten cuts a text to a number of bytes, between two characters.
func shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit-len(ellipsis)], "") + ellipsis
}

func (w *writer) isFull() bool { return len(w.text) > MaxMessageBytes }

func (w *writer) write(text string) {
	if !w.isFull() {
		w.text = append(w.text, text...)
	}
}

// writeName begins a field.
func (w *writer) writeName(name string) {
	if len(w.text) > 0 && w.text[len(w.text)-1] != '{' {
		w.write(" ")
	}
	w.write(name + "=")
}

func (w *writer) addSubject(subject string) {
	subject = shorten(subject, maxSubjectBytes)
	switch {
	case len(w.entry.Subjects) == MaxSubjects:
		w.entry.OmittedSubjects++
	case !slices.Contains(w.entry.Subjects, subject):
		w.entry.Subjects = append(w.entry.Subjects, subject)
	}
}

// writeFields goes by the order of declaration, because that of Range is deliberately unstable.
func (w *writer) writeFields(message protoreflect.Message) {
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if !message.Has(field) || isBookkeeping(field) {
			continue
		}
		if field.Name() == "request" && field.Message() != nil { // An operation that only wraps the API's request.
			w.writeFields(message.Get(field).Message())
			continue
		}
		w.writeField(field, message.Get(field))
	}
}

// isBookkeeping reports whether a field says nothing about the change itself.
func isBookkeeping(field protoreflect.FieldDescriptor) bool {
	isRevision := field.Message() == (*apiv1.Revision)(nil).ProtoReflect().Descriptor()
	return isRevision || field.Name() == "request_id"
}

func (w *writer) writeField(field protoreflect.FieldDescriptor, value protoreflect.Value) {
	w.writeName(string(field.Name()))
	switch {
	case isSensitive(field):
		w.write("(omitted)")
	case field.IsList():
		w.write("[")
		for i := range value.List().Len() {
			if i > 0 {
				w.write(",")
			}
			w.writeValue(field, value.List().Get(i))
		}
		w.write("]")
	default:
		w.writeValue(field, value)
	}
}

func (w *writer) writeValue(field protoreflect.FieldDescriptor, value protoreflect.Value) {
	if subject := subjectOf(w.kind, field, value); subject != "" {
		w.addSubject(subject)
	}
	switch field.Kind() {
	case protoreflect.MessageKind:
		w.writeMessage(value.Message())
	case protoreflect.StringKind:
		w.write(strconv.Quote(shorten(withoutCredentials(value.String()), MaxMessageBytes)))
	case protoreflect.EnumKind:
		w.write(nameEnumValue(field.Enum(), value.Enum()))
	default:
		w.write(fmt.Sprint(value.Interface()))
	}
}

func (w *writer) writeMessage(message protoreflect.Message) {
	if moment, isTime := message.Interface().(*timestamppb.Timestamp); isTime {
		w.write(moment.AsTime().Format(time.RFC3339))
		return
	}
	w.write("{")
	w.writeFields(message)
	w.write("}")
}

func nameEnumValue(enum protoreflect.EnumDescriptor, number protoreflect.EnumNumber) string {
	if value := enum.Values().ByNumber(number); value != nil {
		return string(value.Name())
	}
	return strconv.Itoa(int(number))
}
