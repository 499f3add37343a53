package option

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// Level returns how often an option such as --verbose was given, or the number in its variable.
func (s *Set) Level(name string) string {
	v := s.values[name]
	if _, err := strconv.ParseUint(v.Text, 10, 8); err == nil {
		return v.Text
	}
	return strconv.Itoa(v.Count)
}

// Describe lists the supported options with their values in a set, as --verbose of squeue and sinfo does.
func (t *Table) Describe(set *Set) string {
	const rule = "-----------------------------\n"
	var b strings.Builder
	b.WriteString(rule)
	for i := range t.Options {
		o := &t.Options[i]
		if o.Same != "" || o.Refused != "" {
			continue
		}
		given, ok := set.values[o.Name()]
		text := strconv.FormatBool(ok)
		if o.Arity == Required || given.Text != "" {
			text = cmp.Or(given.Text, "(null)")
		}
		if o.Name() == "verbose" {
			text = set.Level("verbose")
		}
		fmt.Fprintf(&b, "%-11s = %s\n", o.Name(), text)
	}
	b.WriteString(rule + "\n")
	return b.String()
}
