package auditentry

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

var (
	// recordKinds has the messages whose field "name" is a subject of another kind than the action's.
	recordKinds = map[protoreflect.Name]string{"Account": "account", "User": "user", "Qos": "qos", "Partition": "partition", "NodePool": "pool"}
	// namingFields hold the name or the id of what the action is about.
	namingFields = []protoreflect.Name{"name", "names", "remove", "revoke", "skip", "promote", "transfer", "reset_usage"}
)

// About returns the entry with other subjects, for a request that names them by number.
func (e Entry) About(kind string, names []string) Entry {
	w := &writer{}
	for _, name := range names {
		w.addSubject(kind + "/" + name)
	}
	e.Subjects, e.OmittedSubjects = w.entry.Subjects, w.entry.OmittedSubjects
	return e
}

// subjectOf returns the subject that one value names, or "". kind is that of the action.
func subjectOf(kind string, field protoreflect.FieldDescriptor, value protoreflect.Value) string {
	if field.Name() == "job_id" || field.Name() == "job_ids" {
		return jobKind + "/" + value.String()
	}
	// The name in an update of jobs is a new value, not a subject.
	isNamed := kind != "" && kind != jobKind
	if !isNamed || field.Kind() != protoreflect.StringKind || !slices.Contains(namingFields, field.Name()) {
		return ""
	}
	name := value.String()
	if recordKind, isRecord := recordKinds[field.ContainingMessage().Name()]; isRecord {
		return recordKind + "/" + name
	}
	hasKind := kind == "account" && strings.Contains(name, "/") // "user/ann" in a list of removals
	if hasKind {
		return name
	}
	return kind + "/" + name
}
