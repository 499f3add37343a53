package bugreport

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Values such as 1, INFO or error also occur by chance, and a log without them cannot be read. The lower bound is for
// names that suggest a secret.
const shortestValue, shortestSecret = 8, 3

// FindAssignments returns the NAME=VALUE words of a script or a command line, without their quotes.
func FindAssignments(text string) (variables []string) {
	assignment := regexp.MustCompile(`(?:^|[^-\w])([A-Za-z_]\w*)=(?:"([^"]*)"|'([^']*)'|([^\s,;"']+))`)
	for _, match := range assignment.FindAllStringSubmatch(text, -1) {
		variables = append(variables, match[1]+"="+cmp.Or(match[2:]...))
	}
	return variables
}

type redactor struct {
	values *strings.Replacer
	// secrets match what can be recognised without knowing it. Their first group is kept.
	secrets []*regexp.Regexp
}

func newRedactor(variables []string) redactor {
	type replacement struct{ value, name string }
	var replacements []replacement
	secretName := regexp.MustCompile(`(?i)token(_|$)|secret|passw|key(_|$)|credential`)
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		if len(value) >= shortestValue || len(value) >= shortestSecret && secretName.MatchString(name) {
			quoted := strconv.Quote(value) // A log has this form.
			replacements = append(replacements, replacement{value, name}, replacement{quoted[1 : len(quoted)-1], name})
		}
	}
	// The longest comes first, because one value may begin with another.
	slices.SortStableFunc(replacements, func(a, b replacement) int { return len(b.value) - len(a.value) })
	var pairs []string
	for _, r := range replacements {
		pairs = append(pairs, r.value, "${"+r.name+"}")
	}
	return redactor{values: strings.NewReplacer(pairs...), secrets: []*regexp.Regexp{
		regexp.MustCompile(`(?s)()-----BEGIN [A-Z ]*PRIVATE KEY.*?(?:-----END [A-Z ]*-----|$)`),
		regexp.MustCompile(`()(?:muster1\.\w+\.[\w-]+|muster_[\w-]{43}|eyJ[\w-]+\.[\w-]+\.[\w-]*|hf_[A-Za-z0-9]{30,})`),
		regexp.MustCompile(`(Bearer |[?&#]\w+=)[^\s"\\]+`),
		regexp.MustCompile(`(://)[^\s/@"]+@`),
		regexp.MustCompile(`(\b[A-Z][A-Z0-9_]+=)(?:'[^'\n]*'|\\"[^"\n]*"|"[^"\n]*"|[^\s"\\]+)`),
	}}
}

func (r redactor) redact(text string) string {
	text = r.values.Replace(text)
	for _, secret := range r.secrets {
		text = secret.ReplaceAllString(text, "${1}[removed]")
	}
	return text
}
