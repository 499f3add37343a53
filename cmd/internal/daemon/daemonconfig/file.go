package daemonconfig

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/muster-hpc/muster/cmd/internal/config/textfile"
	"github.com/muster-hpc/muster/cmd/internal/config/yamlproto"
	"github.com/muster-hpc/muster/ops/host/smallfile"
)

// maxFileBytes is far above a file with every option. It stops a path such as /dev/zero.
const maxFileBytes = 1 << 20

const syntaxRemedy = "write one `option: value` per line, without indentation, and quote a value that starts with a bracket"

// Entry is one option in a file.
type Entry struct {
	// Name is the flag's name: lower case, with hyphens.
	Name string
	// Values has the scalar or the items of the list. It is empty for a key without a value.
	Values []string
	// Line counts from 1.
	Line int
}

// ReadFile returns the options in a file, in order. It checks the syntax but knows no option.
func ReadFile(path string) ([]Entry, error) {
	data, err := smallfile.Read(path, maxFileBytes)
	if err != nil {
		return nil, fmt.Errorf("read the configuration file: %w", err)
	}
	return Parse(path, data)
}

// Parse is ReadFile for contents that are at hand. path appears in errors.
func Parse(path string, data []byte) ([]Entry, error) {
	mapping, err := parseMapping(path, data)
	if err != nil || mapping == nil {
		return nil, err
	}
	var entries []Entry
	firstLine := map[string]int{}
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		key, value := mapping.Content[i], mapping.Content[i+1]
		entry := Entry{Name: NormalizeName(key.Value), Line: key.Line}
		if line, repeated := firstLine[entry.Name]; repeated {
			return nil, fmt.Errorf("%s:%d: %s is also set in line %d: remove one of them", path, entry.Line, entry.Name, line)
		}
		firstLine[entry.Name] = entry.Line
		var ok bool
		if entry.Values, ok = scalarValues(value); !ok {
			return nil, fmt.Errorf("%s:%d: %s takes a value or a list of values, without nested keys", path, entry.Line, entry.Name)
		}
		entries = append(entries, entry)
	}
	return entries, nil
}

// parseMapping returns the file's top-level mapping, or nil if the file has only comments.
func parseMapping(path string, data []byte) (*yaml.Node, error) {
	var mapping *yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			return mapping, nil
		}
		if err != nil {
			return nil, describeSyntaxError(path, string(data), err)
		}
		if len(document.Content) == 0 || isNull(document.Content[0]) {
			continue
		}
		top := document.Content[0]
		if top.Kind != yaml.MappingNode {
			return nil, fmt.Errorf("%s:%d: this is not an option: %s%s", path, top.Line, syntaxRemedy, textfile.DescribeHidden(string(data), 1, top.Line))
		}
		if mapping != nil {
			return nil, fmt.Errorf("%s:%d: a second YAML document starts here: remove the `---` above", path, top.Line)
		}
		if err := yamlproto.CheckQuotes(path, top); err != nil {
			return nil, err
		}
		mapping = top
	}
}

func describeSyntaxError(path, text string, err error) error {
	var syntax *yaml.LoadError
	if !errors.As(err, &syntax) || syntax.Mark.Line == 0 {
		return fmt.Errorf("%s: %w: save the file as UTF-8, and %s", path, err, syntaxRemedy)
	}
	line := syntax.Mark.Line
	if syntax.Stage == yaml.ScannerStage && syntax.ContextMark.Line != 0 {
		line = syntax.ContextMark.Line // where the unfinished key or string began
	}
	return fmt.Errorf("%s:%d: %s: %s%s", path, line, syntax.Message, syntaxRemedy, textfile.DescribeHidden(text, 1, line))
}

// NormalizeName also accepts a key as it is written on a command line or in a --nodes file.
func NormalizeName(key string) string {
	name := strings.TrimLeft(strings.TrimSpace(key), "-")
	return strings.ReplaceAll(strings.ToLower(name), "_", "-")
}

func scalarValues(node *yaml.Node) (values []string, ok bool) {
	items := []*yaml.Node{node}
	if list := resolveAlias(node); list.Kind == yaml.SequenceNode {
		items = list.Content
	}
	for _, item := range items {
		item = resolveAlias(item)
		if item.Kind != yaml.ScalarNode {
			return nil, false
		}
		if !isNull(item) {
			values = append(values, strings.TrimSpace(item.Value))
		}
	}
	return values, true
}

func resolveAlias(node *yaml.Node) *yaml.Node {
	if node.Kind == yaml.AliasNode {
		return node.Alias
	}
	return node
}

func isNull(node *yaml.Node) bool { return node.Kind == yaml.ScalarNode && node.ShortTag() == "!!null" }

// IsTrue reports whether a value switches a boolean option on.
func IsTrue(value string) bool {
	on, _ := strconv.ParseBool(normalizeBool(value))
	return on
}
