package yamlproto

import (
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Decode reads the document into a message, and returns the top-level pairs whose keys are among extraKeys. Top-level keys that
// begin with "x-" or "." are ignored: they hold anchors.
func (d *Document) Decode(m proto.Message, extraKeys ...string) map[string]Pair {
	message := m.ProtoReflect()
	extra := map[string]Pair{}
	d.lines[position{m, ""}] = d.Root.Line
	for _, pair := range d.Pairs(d.Root, fieldIdentity(message.Descriptor())) {
		if strings.HasPrefix(pair.Key, "x-") || strings.HasPrefix(pair.Key, ".") {
			continue
		}
		if i := slices.IndexFunc(extraKeys, func(key string) bool { return Fold(key) == Fold(pair.Key) }); i >= 0 {
			extra[extraKeys[i]] = pair
		} else {
			d.decodePair(message, pair, extraKeys)
		}
	}
	return extra
}

// fieldIdentity makes "max_time" and "maxTimeS" one key.
func fieldIdentity(message protoreflect.MessageDescriptor) func(string) string {
	return func(key string) string {
		if field := findField(message, key); field != nil {
			return string(field.Name())
		}
		return Fold(key)
	}
}

func (d *Document) decodeMessage(message protoreflect.Message, n *yaml.Node) {
	d.lines[position{message.Interface(), ""}] = n.Line
	for _, pair := range d.Pairs(n, fieldIdentity(message.Descriptor())) {
		d.decodePair(message, pair, nil)
	}
}

func (d *Document) decodePair(message protoreflect.Message, pair Pair, extraKeys []string) {
	descriptor := message.Descriptor()
	field := findField(descriptor, pair.Key)
	if field == nil && Fold(pair.Key) == "name" {
		field = NameField(descriptor)
	}
	if field == nil {
		d.UnknownKey(pair, append(Keys(descriptor), extraKeys...))
		return
	}
	d.decodeField(message, field, pair)
}

func (d *Document) decodeField(message protoreflect.Message, field protoreflect.FieldDescriptor, pair Pair) {
	if field.IsList() && IsNull(pair.Value) { // A heading whose entries are commented out does not mean "none".
		return
	}
	d.lines[position{message.Interface(), field.Name()}] = pair.Line
	if oneof := field.ContainingOneof(); oneof != nil && !IsNull(pair.Value) {
		if other := message.WhichOneof(oneof); other != nil && other != field {
			d.ErrorAt(pair.Line, "%s: the %s is already set by %q; remove one of the two", pair.Key, oneof.Name(), Key(other))
		}
	}
	switch {
	case IsNull(pair.Value):
	case field.IsList() && field.Message() != nil:
		d.decodeEntries(message.Mutable(field).List(), field.Message(), pair.Value)
	case field.IsList():
		d.decodeList(message.Mutable(field).List(), field, pair)
	case isTime(field):
		d.decodeTime(message, field, pair)
	case field.Message() != nil:
		d.decodeMessage(message.Mutable(field).Message(), pair.Value)
	case field.Kind() == protoreflect.StringKind && isHostList(field):
		message.Set(field, protoreflect.ValueOfString(d.HostList(pair.Value)))
	default:
		if value, ok := d.decodeScalar(field, pair.Key, pair.Value); ok {
			message.Set(field, value)
		}
	}
}

func isTime(field protoreflect.FieldDescriptor) bool {
	return field.Message() != nil && field.Message().FullName() == "google.protobuf.Timestamp"
}

// decodeTime reads a time in UTC unless it has an offset, so that a file means the same on every host.
func (d *Document) decodeTime(message protoreflect.Message, field protoreflect.FieldDescriptor, pair Pair) {
	text := d.Text(pair.Value)
	for _, clock := range []string{"T15:04:05", "T15:04", ""} {
		for _, zone := range []string{"Z07:00", "Z0700", "Z07", " Z07:00", " Z0700", ""} {
			if at, err := time.Parse(time.DateOnly+clock+zone, strings.Replace(text, " ", "T", 1)); err == nil && (clock != "" || zone == "") {
				message.Set(field, protoreflect.ValueOfMessage(timestamppb.New(at).ProtoReflect()))
				return
			}
		}
	}
	message.Mutable(field) // Otherwise it would also be reported as missing.
	d.ErrorAt(pair.Line, "%s: %.60q is no time; write 2027-01-11T08:00:00Z, or an offset such as +01:00 in place of the Z", pair.Key, text)
}

func (d *Document) decodeList(list protoreflect.List, field protoreflect.FieldDescriptor, pair Pair) {
	split := d.splitItems
	if isVerbatim(field) {
		split = d.Items
		if pair.Value.Kind == yaml.ScalarNode && strings.ContainsAny(pair.Value.Value, " \t") {
			d.ErrorAt(pair.Line, "%s: write the program and its arguments as a list: [/path/to/program, argument]", pair.Key)
		}
	}
	for _, item := range split(pair.Value) {
		if IsNull(item) {
			d.Errorf(item, "%s: an entry is empty; remove it, or put it in quotes", pair.Key)
		} else if value, ok := d.decodeScalar(field, pair.Key, item); ok {
			list.Append(value)
		}
	}
}

// decodeScalar returns false if the field is to stay unset.
func (d *Document) decodeScalar(field protoreflect.FieldDescriptor, key string, n *yaml.Node) (protoreflect.Value, bool) {
	if isVerbatim(field) {
		return protoreflect.ValueOfString(d.verbatimText(n)), true
	}
	text := d.Text(n)
	if field.Kind() == protoreflect.StringKind {
		return protoreflect.ValueOfString(text), true
	}
	if n.Kind != yaml.ScalarNode || text == "" || (isUnlimited(text) && allowsUnlimited(field)) {
		return protoreflect.Value{}, false
	}
	value, err := parseScalar(field, text, Fold(key) == Fold(string(field.Name())))
	if err != nil {
		d.Errorf(n, "%s: %.60q %v", key, text, err)
	}
	return value, err == nil
}

// decodeEntries reads a list of messages.
func (d *Document) decodeEntries(list protoreflect.List, descriptor protoreflect.MessageDescriptor, n *yaml.Node) {
	nameField := NameField(descriptor)
	if isRule := descriptor.Name() == "FindingRule"; isRule && n.Kind == yaml.MappingNode {
		for _, pair := range d.Pairs(n, Fold) {
			rule, finding := list.AppendMutable().Message(), &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: pair.Key, Line: pair.Line}
			d.decodeField(rule, descriptor.Fields().Get(0), Pair{Key: "finding", Line: pair.Line, Value: finding})
			d.decodeField(rule, descriptor.Fields().Get(1), pair)
		}
		return
	}
	if nameField == nil {
		for _, item := range d.Items(n) {
			d.decodeMessage(list.AppendMutable().Message(), item)
		}
		return
	}
	if n.Kind == yaml.MappingNode {
		for _, pair := range d.Pairs(n, strings.TrimSpace) {
			d.decodeNamedEntry(list.AppendMutable().Message(), nameField, pair)
		}
		return
	}
	seen := map[string]int{}
	for _, item := range d.splitItems(n) {
		entry := list.AppendMutable().Message()
		if item.Kind == yaml.ScalarNode {
			entry.Set(nameField, protoreflect.ValueOfString(d.Text(item)))
			d.lines[position{entry.Interface(), ""}] = item.Line
		} else {
			d.decodeMessage(entry, item)
		}
		name := entry.Get(nameField).String()
		if name == "" {
			d.Errorf(item, "this entry has no %q", nameField.Name())
		} else if first, repeated := seen[name]; repeated {
			d.Errorf(item, "%q is already defined in line %d; remove one of the two", name, first)
		}
		seen[name] = item.Line
	}
}

// decodeNamedEntry reads "gpu: {nodes: ...}", or "matlab: 10" for a message that has one field besides its name.
func (d *Document) decodeNamedEntry(entry protoreflect.Message, nameField protoreflect.FieldDescriptor, pair Pair) {
	fields := entry.Descriptor().Fields()
	isScalar := pair.Value.Kind == yaml.ScalarNode && !IsNull(pair.Value)
	switch {
	case isScalar && findField(entry.Descriptor(), pair.Key) != nil:
		d.ErrorAt(pair.Line, "expected a list; begin each entry with \"- %s: NAME\"", nameField.Name())
	case isScalar && fields.Len() == 2:
		d.decodeField(entry, fields.Get(1), pair)
	default:
		d.decodeMessage(entry, pair.Value)
	}
	if inner := entry.Get(nameField).String(); inner != "" && inner != pair.Key {
		d.ErrorAt(pair.Line, "%q has a second name, %q; remove one of the two", pair.Key, inner)
	}
	entry.Set(nameField, protoreflect.ValueOfString(pair.Key))
	d.lines[position{entry.Interface(), ""}] = pair.Line
}
