package dumpfile

import (
	"fmt"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

var (
	headPattern = lazyregexp.New(`^(?i)(Cluster|Parent|Account|User|QOS)\s*-\s*(?:'([^']*)'|"([^"]*)"|([^:]*))`)
	// keyPattern begins an option. Values may have colons: "gres/gpu:h100=2", "1:00:00".
	keyPattern    = lazyregexp.New(`^\s*:\s*([A-Za-z]+)([+-]?)=`)
	quotedPattern = lazyregexp.New(`^(?:'([^']*)'|"([^"]*)")`)
)

// Option is KEY=VALUE. The sign of "KEY+=VALUE" is the first character of Value.
type Option struct{ Key, Value string }

// Line is one statement.
type Line struct {
	// Kind is Cluster, Parent, Account, User or QOS, in the case that the file has.
	Kind, Name string
	Options    []Option
	// Unread is the rest of the line from where it is not of the form :KEY=VALUE.
	Unread string
}

// Parse reads a line that is neither empty nor a comment. It reports false if the line begins with no known kind.
func Parse(text string) (Line, bool) {
	head := headPattern.FindStringSubmatch(text)
	if head == nil {
		return Line{}, false
	}
	line := Line{Kind: head[1], Name: strings.TrimSpace(head[2] + head[3] + head[4])}
	for rest := text[len(head[0]):]; strings.Trim(rest, ": ") != ""; {
		key := keyPattern.FindStringSubmatch(rest)
		if key == nil {
			line.Unread = rest
			break
		}
		var value string
		value, rest = cutValue(rest[len(key[0]):])
		line.Options = append(line.Options, Option{Key: key[1], Value: key[2] + value})
	}
	return line, true
}

func cutValue(text string) (value, rest string) {
	if quoted := quotedPattern.FindStringSubmatch(text); quoted != nil {
		return quoted[1] + quoted[2], text[len(quoted[0]):]
	}
	for i := range len(text) {
		if text[i] != ':' {
			continue
		}
		entry := text[strings.LastIndexByte(text[:i], ',')+1 : i]
		isGresType := strings.Contains(entry, "/") && !strings.Contains(entry, "=")
		if !isGresType && keyPattern.MatchString(text[i:]) {
			return text[:i], text[i:]
		}
	}
	return strings.TrimSuffix(text, ":"), ""
}

// Format writes the line. It fails for a value that the format cannot quote.
func (l Line) Format() (string, error) {
	text := fmt.Sprintf("%s - '%s'", l.Kind, l.Name)
	for _, option := range l.Options {
		quote := "'"
		if strings.Contains(option.Value, quote) {
			quote = `"`
		}
		if strings.ContainsAny(option.Value, quote+"\n") {
			return "", fmt.Errorf("%s of %s has a line break or both kinds of quotes, which a dump cannot hold; change it first", option.Key, l.Name)
		}
		text += ":" + option.Key + "=" + quote + option.Value + quote
	}
	return text, nil
}
