package yamlproto

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"go.yaml.in/yaml/v4"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/cmd/internal/config/textfile"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// baseVisits and visitsPerByte bound the values that a document expands to, because aliases can multiply a small file.
	baseVisits, visitsPerByte = 50_000, 4
	// bytesPerVisit makes a long text count as many values, because each alias of it costs its whole length.
	bytesPerVisit = 64
	// maxMergeDepth bounds "<<" within "<<", which may be a cycle.
	maxMergeDepth = 16
	// maxErrors bounds the errors of one report to a screenful.
	maxErrors = 20
)

// Document is a parsed file. Its methods collect errors and return zero values; Err reports them.
type Document struct {
	// Name is the file's name in messages.
	Name string
	// Root is the top-level value.
	Root *yaml.Node

	text              string
	lines             map[position]int
	visits, maxVisits int
	errs              []error
}

// position is a decoded message, or one of its fields.
type position struct {
	message proto.Message
	field   protoreflect.Name
}

// Parse reads the syntax of one YAML or JSON document.
func Parse(name, text string) (*Document, error) {
	d := &Document{Name: name, text: text, lines: map[position]int{}, maxVisits: baseVisits + visitsPerByte*len(text)}
	if strings.HasPrefix(strings.TrimSpace(text), "{") {
		text = jsonIndent.ReplaceAllString(text, " ")
	}
	decoder := yaml.NewDecoder(strings.NewReader(text))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, syntaxError(name, text, err)
		}
		if len(document.Content) == 0 || IsNull(document.Content[0]) {
			continue
		}
		if d.Root != nil {
			return nil, fmt.Errorf("%s:%d: a second document begins here; remove the \"---\" line", name, document.Line)
		}
		d.Root = document.Content[0]
	}
	if d.Root == nil {
		return nil, fmt.Errorf("%s is empty", name)
	}
	if err := CheckQuotes(name, d.Root); err != nil {
		return nil, err
	}
	return d, nil
}

var (
	// jsonIndent matches indentation with tabs, which JSON allows and YAML does not.
	jsonIndent = lazyregexp.New(`(?m)^[ \t]*\t`)
	// unquotedHostList matches "n[1" after a key or at the start of a list entry.
	unquotedHostList = lazyregexp.New(`[:,\[] *[\w.-]+\[\d`)
)

func syntaxError(name, text string, err error) error {
	cause, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return fmt.Errorf("%s: %w", name, err)
	}
	lines := strings.Split(text, "\n")
	number := cause.Mark.Line
	if number == 0 { // The reader reports a byte offset only.
		number = 1 + strings.Count(text[:min(cause.Mark.Index, len(text))], "\n")
	}
	number = min(number, len(lines))
	message := cause.Message
	if start := cause.ContextMark.Line; start > 0 && start != number {
		message += fmt.Sprintf(" (%s that begins in line %d)", cause.ContextMsg, start)
	}
	line := lines[number-1]
	indent := line[:len(line)-len(strings.TrimLeft(line, " \t"))]
	switch {
	case strings.Contains(indent, "\t"):
		message += "; indent with spaces, not tabs"
	case strings.Contains(message, "escape"):
		message += `; put a value with \ in single quotes`
	case unquotedHostList.MatchString(line):
		message += `; inside {} or [], put a host list in quotes: "n[1-4]"`
	}
	return fmt.Errorf("%s:%d: invalid syntax: %s%s", name, number, message, textfile.DescribeHidden(text, 1, number))
}

// Errorf records an error at a node's line.
func (d *Document) Errorf(n *yaml.Node, format string, args ...any) {
	d.ErrorAt(n.Line, format, args...)
}

// ErrorAt records an error at a line.
func (d *Document) ErrorAt(line int, format string, args ...any) {
	if len(d.errs) < maxErrors {
		message := notation.Printable(fmt.Sprintf(format, args...)) + textfile.DescribeHidden(d.text, line, line)
		d.errs = append(d.errs, fmt.Errorf("%s:%d: %s", d.Name, line, message))
	}
}

// Err returns the recorded errors, one on each line, or nil.
func (d *Document) Err() error { return errors.Join(d.errs...) }

// Line returns the line of a field's key in a decoded message; 0 if the file does not have the key. An empty field means the
// message itself.
func (d *Document) Line(m proto.Message, field protoreflect.Name) int {
	return d.lines[position{m, field}]
}

// IsNull reports whether a value is missing, "null" or "~".
func IsNull(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null"
}

// resolve follows an alias. It returns null once the document has expanded too far.
func (d *Document) resolve(n *yaml.Node) *yaml.Node {
	target, wasWithinBound := n, d.visits < d.maxVisits
	if n.Kind == yaml.AliasNode {
		target = n.Alias
	}
	d.visits += 1 + len(target.Value)/bytesPerVisit
	if wasWithinBound && d.visits >= d.maxVisits {
		d.Errorf(n, "the file expands to more than %d values; use fewer aliases", d.maxVisits)
	}
	if d.visits >= d.maxVisits {
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null", Line: n.Line}
	}
	return target
}

// Pair is a key of a mapping with its value.
type Pair struct {
	Key   string
	Line  int
	Value *yaml.Node
}

// Pairs returns the keys of a mapping with those that "<<" merges in. Keys are the same if identify maps them to the same text.
func (d *Document) Pairs(n *yaml.Node, identify func(key string) string) []Pair {
	return d.mergedPairs(d.resolve(n), identify, 0)
}

func (d *Document) mergedPairs(n *yaml.Node, identify func(string) string, depth int) []Pair {
	if IsNull(n) {
		return nil
	}
	if n.Kind != yaml.MappingNode {
		d.Errorf(n, "expected lines of the form \"key: value\", found %s", describe(n))
		return nil
	}
	if depth > maxMergeDepth {
		d.Errorf(n, "\"<<\" is nested more than %d deep, or refers to itself", maxMergeDepth)
		d.visits = d.maxVisits
		return nil
	}
	var pairs, merged []Pair
	seen := map[string]int{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := d.resolve(n.Content[i]), d.resolve(n.Content[i+1])
		if key.Value == "<<" {
			for _, source := range d.Items(value) {
				merged = append(merged, d.mergedPairs(source, identify, depth+1)...)
			}
			continue
		}
		name := d.Text(key)
		identity := identify(name)
		if first, repeated := seen[identity]; repeated {
			d.Errorf(key, "%q is already set in line %d; remove one of the two", name, first)
			continue
		}
		seen[identity] = key.Line
		pairs = append(pairs, Pair{Key: name, Line: key.Line, Value: value})
	}
	for _, pair := range merged {
		if _, overridden := seen[identify(pair.Key)]; !overridden {
			seen[identify(pair.Key)] = pair.Line
			pairs = append(pairs, pair)
		}
	}
	return pairs
}

// Items returns the entries of a list. A value that is no list is its only entry.
func (d *Document) Items(n *yaml.Node) []*yaml.Node {
	if IsNull(n) {
		return nil
	}
	if n.Kind != yaml.SequenceNode {
		return []*yaml.Node{n}
	}
	items := make([]*yaml.Node, len(n.Content))
	for i, item := range n.Content {
		items[i] = d.resolve(item)
	}
	return items
}

func describe(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "keys with values"
	case yaml.SequenceNode:
		return "a list"
	default:
		return fmt.Sprintf("%.60q", n.Value)
	}
}
