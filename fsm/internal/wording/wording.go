package wording

import (
	"regexp"
	"strings"
	"sync"
)

// rewording pairs a frozen format string with its replacement. Both have the same verbs in the same order.
type rewording struct{ frozen, standard string }

// verb matches the verbs that the table uses.
var verb = regexp.MustCompile(`%[dsq]`)

// patterns has, for each row of the table, an expression that matches its frozen message and captures the arguments.
var patterns = sync.OnceValue(func() []*regexp.Regexp {
	toGroups := strings.NewReplacer("%d", `(-?\d+)`, "%s", `(.*?)`, "%q", `(".*?")`)
	compiled := make([]*regexp.Regexp, len(table))
	for i, row := range table {
		compiled[i] = regexp.MustCompile(`(?s)^` + toGroups.Replace(regexp.QuoteMeta(row.frozen)) + `$`)
	}
	return compiled
})

// Standard returns the standard wording of a message, or the message itself if the table has none.
func Standard(message string) string {
	if message == "" {
		return ""
	}
	if specific := nameExceededLimit(message); specific != "" {
		return specific
	}
	for i, pattern := range patterns() {
		if match := pattern.FindStringSubmatch(message); match != nil {
			return fillVerbs(table[i].standard, match[1:])
		}
	}
	return message
}

// fillVerbs replaces the verbs of a format with arguments that are already formatted.
func fillVerbs(format string, arguments []string) string {
	return verb.ReplaceAllStringFunc(format, func(string) string {
		next := arguments[0]
		arguments = arguments[1:]
		return next
	})
}
