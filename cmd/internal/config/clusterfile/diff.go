package clusterfile

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/cmd/internal/config/yamlproto"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Action is what happens to an entry or a value.
type Action string

// Actions.
const (
	Add    Action = "add"
	Update Action = "change"
	Remove Action = "remove"
)

var signs = map[Action]string{Add: "+", Update: "~", Remove: "-"}

// Change is the change of one entry.
type Change struct {
	Action Action `json:"action"`
	// Kind is "partition", "pool", "settings", "license", "switch", "qos", "account", "user", "reservation" or "order".
	Kind   string        `json:"kind"`
	Name   string        `json:"name"`
	Values []ValueChange `json:"values"`
}

// ValueChange is the change of one value, written as in a file. Old or New is empty where the value is not set.
type ValueChange struct {
	// Key is a path such as "limits.gpus" or "users[ann]".
	Key string `json:"key"`
	Old string `json:"old"`
	New string `json:"new"`
}

// String writes the change as lines of a diff.
func (c Change) String() string {
	lines := []string{strings.TrimSpace(signs[c.Action] + " " + c.Kind + " " + c.Name)}
	if c.Action == Remove && (c.Kind == "account" || c.Kind == "qos") {
		lines[0] += " (with its recorded usage)"
	}
	for _, v := range c.Values {
		switch {
		case v.Old == "":
			lines = append(lines, "    + "+keyAndValue(v.Key, v.New))
		case v.New == "":
			lines = append(lines, "    - "+keyAndValue(v.Key, v.Old))
		default:
			lines = append(lines, fmt.Sprintf("    ~ %s: %s -> %s", v.Key, v.Old, v.New))
		}
	}
	for i := range lines {
		lines[i] = notation.Printable(lines[i])
	}
	return strings.Join(lines, "\n")
}

// present is the value of a list's entry itself, as opposed to those of its keys.
const present = "present"

func keyAndValue(key, value string) string {
	if value == present && strings.HasSuffix(key, "]") {
		return key
	}
	return key + ": " + value
}

func diff(before, after *apiv1.ClusterFile) []Change {
	var settings []Change
	if values := diffValues(before.Settings, after.Settings); len(values) > 0 {
		settings = []Change{{Action: Update, Kind: "settings", Values: values}}
	}
	// A user who comes with a membership is shown there.
	known, memberships := indexByName(before.Users), membershipsOf(after.Accounts)
	users := slices.DeleteFunc(slices.Clone(after.Users), func(user *apiv1.User) bool {
		return known[user.Name] == nil && isImplied(user, memberships)
	})
	return slices.Concat(
		diffEntries("partition", before.Partitions, after.Partitions),
		diffEntries("pool", before.NodePools, after.NodePools),
		settings,
		diffEntries("license", before.Licenses, after.Licenses),
		diffEntries("switch", before.Topology, after.Topology),
		diffEntries("qos", before.Qos, after.Qos),
		diffEntries("account", before.Accounts, after.Accounts),
		diffEntries("user", before.Users, users))
}

func diffEntries[M proto.Message](kind string, before, after []M) []Change {
	var changes []Change
	var oldOrder, newOrder []string
	old, remaining := indexByName(before), indexByName(after)
	for _, entry := range after {
		name := nameOf(entry)
		previous, existed := old[name]
		if !existed {
			changes = append(changes, Change{Action: Add, Kind: kind, Name: name, Values: diffValues(previous, entry)})
			continue
		}
		newOrder = append(newOrder, name)
		if !proto.Equal(previous, entry) {
			changes = append(changes, Change{Action: Update, Kind: kind, Name: name, Values: diffValues(previous, entry)})
		}
	}
	for _, entry := range before {
		name := nameOf(entry)
		if none, stays := remaining[name]; stays {
			oldOrder = append(oldOrder, name)
		} else {
			changes = append(changes, Change{Action: Remove, Kind: kind, Name: name, Values: diffValues(entry, none)})
		}
	}
	if !slices.Equal(oldOrder, newOrder) {
		order := ValueChange{Key: kind, Old: strings.Join(oldOrder, ", "), New: strings.Join(newOrder, ", ")}
		changes = append(changes, Change{Action: Update, Kind: "order", Values: []ValueChange{order}})
	}
	return changes
}

// leaves are the values of a message by path.
type leaves struct {
	paths  []string
	values map[string]string
}

func (l *leaves) add(path, value string) {
	l.paths = append(l.paths, path)
	l.values[path] = value
}

// collect adds the values of a message, apart from its name.
func (l *leaves) collect(prefix string, message protoreflect.Message) {
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if !message.Has(field) || field == yamlproto.NameField(message.Descriptor()) {
			continue
		}
		path := prefix + yamlproto.Key(field)
		if text, ok := yamlproto.Inline(field, message.Get(field)); ok {
			l.add(path, text)
			continue
		}
		if !field.IsList() {
			l.collect(path+".", message.Get(field).Message())
			continue
		}
		for index, entry := range valuesOf(message, field) {
			entryPath := fmt.Sprintf("%s[%d]", path, index)
			if yamlproto.NameField(field.Message()) != nil {
				entryPath = path + "[" + nameOf(entry.Message().Interface()) + "]"
			}
			l.add(entryPath, present)
			l.collect(entryPath+".", entry.Message())
		}
	}
}

// diffValues compares two messages, of which one may be nil.
func diffValues(before, after proto.Message) []ValueChange {
	old, updated := leaves{values: map[string]string{}}, leaves{values: map[string]string{}}
	old.collect("", before.ProtoReflect())
	updated.collect("", after.ProtoReflect())
	var changes []ValueChange
	for _, path := range updated.paths {
		if old.values[path] != updated.values[path] {
			changes = append(changes, ValueChange{Key: path, Old: old.values[path], New: updated.values[path]})
		}
	}
	for _, path := range old.paths {
		if _, stays := updated.values[path]; !stays {
			changes = append(changes, ValueChange{Key: path, Old: old.values[path]})
		}
	}
	if len(changes) == 0 && !slices.Equal(old.paths, updated.paths) {
		changes = append(changes, ValueChange{Key: "order of entries", Old: "as in the cluster", New: "as in the file"})
	}
	return changes
}
