package yamlproto

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// curlyQuotes are what word processors and chat programs make of an opening " or '.
const curlyQuotes = "“”„‘’‚«»"

// proseKeys have values that only people read.
var proseKeys = []string{"description", "organization", "comment", "reason"}

// CheckQuotes refuses a value in curly quotes. To YAML they are part of the value, so a path or a pattern would never match.
// name is the file's name in the error.
func CheckQuotes(name string, n *yaml.Node) error {
	first, _ := utf8.DecodeRuneInString(n.Value)
	isPlain := n.Kind == yaml.ScalarNode && n.Style == 0
	if isPlain && strings.ContainsRune(curlyQuotes, first) {
		return fmt.Errorf("%s:%d: the value begins with the curly quote %c, which would become part of it; retype the quotes as '", name, n.Line, first)
	}
	for i, child := range n.Content {
		isValue := n.Kind == yaml.MappingNode && i%2 == 1
		if isValue && slices.Contains(proseKeys, Fold(n.Content[i-1].Value)) {
			continue
		}
		if err := CheckQuotes(name, child); err != nil {
			return err
		}
	}
	return nil
}
