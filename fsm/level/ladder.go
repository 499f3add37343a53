package level

import (
	"fmt"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Ladder maps operations and fields to the level they need.
type Ladder struct {
	max    uint32
	ops    map[protoreflect.FieldNumber]uint32
	fields map[protoreflect.FullName]uint32
	// leading has, for each message that can be in a command, the fields that have a row or lead to one: the others need not be looked at.
	leading map[protoreflect.FullName][]protoreflect.FieldDescriptor
	// commandLayout is for OfEncoded. It is built on first use, because most programs that link a ladder never apply a command.
	commandLayout func() *messageLayout
}

// New makes a ladder from its rows: ops by the name of the field in Command's oneof, fields by full name
// ("muster.api.v1.JobSpec.deadline"), and so enum values ("muster.api.v1.PREEMPT_MODE_SUSPEND").
// It fails if an operation has no row, a row names nothing, or a level is not in 1..max.
func New(highest uint32, ops map[protoreflect.Name]uint32, fields map[protoreflect.FullName]uint32) (*Ladder, error) {
	l := &Ladder{max: highest, ops: make(map[protoreflect.FieldNumber]uint32, len(ops)), fields: fields}
	arms := (&logv1.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("op").Fields()
	for i := range arms.Len() {
		arm := arms.Get(i)
		level, found := ops[arm.Name()]
		if !found {
			return nil, fmt.Errorf("feature levels: operation %s has no row", arm.Name())
		}
		l.ops[arm.Number()] = level
	}
	if len(ops) != arms.Len() {
		return nil, fmt.Errorf("feature levels: %d rows for %d operations", len(ops), arms.Len())
	}
	for name, level := range ops {
		if level == 0 || level > highest {
			return nil, fmt.Errorf("feature levels: operation %s needs level %d; the highest is %d", name, level, highest)
		}
	}
	for name, level := range fields {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
		if err != nil {
			return nil, fmt.Errorf("feature levels: field %s: %w", name, err)
		}
		switch d.(type) {
		case protoreflect.FieldDescriptor, protoreflect.EnumValueDescriptor:
		default:
			return nil, fmt.Errorf("feature levels: %s is not a field, nor a value of one", name)
		}
		if level == 0 || level > highest {
			return nil, fmt.Errorf("feature levels: field %s needs level %d; the highest is %d", name, level, highest)
		}
	}
	l.lead((&logv1.Command{}).ProtoReflect().Descriptor())
	l.commandLayout = sync.OnceValue(l.buildCommandLayout)
	return l, nil
}

// lead fills in leading for the messages reachable from one. A message may contain itself, so it is repeated until nothing is added.
func (l *Ladder) lead(root protoreflect.MessageDescriptor) {
	var all []protoreflect.MessageDescriptor
	seen := make(map[protoreflect.FullName]bool)
	var collect func(d protoreflect.MessageDescriptor)
	collect = func(d protoreflect.MessageDescriptor) {
		if seen[d.FullName()] {
			return
		}
		seen[d.FullName()] = true
		all = append(all, d)
		for i := range d.Fields().Len() {
			if m := d.Fields().Get(i).Message(); m != nil {
				collect(m)
			}
		}
	}
	collect(root)
	l.leading = make(map[protoreflect.FullName][]protoreflect.FieldDescriptor)
	for added := true; added; {
		added = false
		for _, d := range all {
			var leads []protoreflect.FieldDescriptor
			for i := range d.Fields().Len() {
				f := d.Fields().Get(i)
				if l.leadsToRow(f) {
					leads = append(leads, f)
				}
			}
			if len(leads) > len(l.leading[d.FullName()]) {
				l.leading[d.FullName()], added = leads, true
			}
		}
	}
}

// leadsToRow reports whether a field has a row, or can hold an enum value or a field that has one.
func (l *Ladder) leadsToRow(f protoreflect.FieldDescriptor) bool {
	if l.fields[f.FullName()] > 0 {
		return true
	}
	if f.Message() != nil {
		return len(l.leading[f.Message().FullName()]) > 0
	}
	if f.Enum() == nil {
		return false
	}
	values := f.Enum().Values()
	for i := range values.Len() {
		if l.fields[values.Get(i).FullName()] > 0 {
			return true
		}
	}
	return false
}

// Max returns the highest level of the ladder.
func (l *Ladder) Max() uint32 { return l.max }

// OfField returns the level that introduced a field; 0 if it came with its message.
func (l *Ladder) OfField(field protoreflect.FieldDescriptor) uint32 {
	return l.fields[field.FullName()]
}

// Of returns the level that a command needs: the highest of its operation and of every field that is set in it. It returns 0
// for a command without operation.
func (l *Ladder) Of(cmd *logv1.Command) uint32 {
	m := cmd.ProtoReflect()
	arm := m.WhichOneof(m.Descriptor().Oneofs().ByName("op"))
	if arm == nil {
		return 0
	}
	level := l.ops[arm.Number()]
	if len(l.fields) > 0 {
		level = max(level, l.highest(m))
	}
	return level
}

// highest looks at the set fields that have a row or lead to one.
func (l *Ladder) highest(m protoreflect.Message) uint32 {
	var level uint32
	for _, field := range l.leading[m.Descriptor().FullName()] {
		if !m.Has(field) {
			continue
		}
		level = max(level, l.fields[field.FullName()])
		if !field.IsList() {
			level = max(level, l.ofValue(field, m.Get(field)))
			continue
		}
		list := m.Get(field).List()
		for i := range list.Len() {
			level = max(level, l.ofValue(field, list.Get(i)))
		}
	}
	return level
}

// ofValue returns the level that one value of a field needs; 0 if it needs none beyond the field's.
func (l *Ladder) ofValue(field protoreflect.FieldDescriptor, value protoreflect.Value) uint32 {
	if field.Message() != nil {
		return l.highest(value.Message())
	}
	if field.Enum() == nil {
		return 0
	}
	if known := field.Enum().Values().ByNumber(value.Enum()); known != nil {
		return l.fields[known.FullName()]
	}
	return 0
}
