package daemonconfig

import (
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// commentWidth is the length at which comments are wrapped.
const commentWidth = 100

// Print writes a configuration file with the options that are set, followed by every other option as a comment.
func (o *Options) Print(w io.Writer, header string) error {
	var set, unset strings.Builder
	o.flags.VisitAll(func(f *flag.Flag) {
		option := o.inFile[f.Name]
		switch {
		case option == nil:
		case len(option.given) > 0:
			fmt.Fprintf(&set, "\n%s%s: %s\n", describeOption(f), f.Name, formatGiven(option))
		default:
			fmt.Fprintf(&unset, "\n%s%s\n", describeOption(f), strings.TrimSpace("#"+f.Name+": "+formatDefault(f, option)))
		}
	})
	_, err := io.WriteString(w, wrapComment(header)+set.String()+unset.String())
	return err
}

func describeOption(f *flag.Flag) string {
	_, usage := flag.UnquoteUsage(f)
	return wrapComment(strings.ReplaceAll(usage, "--", ""))
}

func wrapComment(text string) string {
	var comment strings.Builder
	line := "#"
	for word := range strings.FieldsSeq(text) {
		if len(line)+1+len(word) > commentWidth && line != "#" {
			comment.WriteString(line + "\n")
			line = "#"
		}
		line += " " + word
	}
	return comment.String() + line + "\n"
}

func formatGiven(option *recorder) string {
	switch list := option.Value.(type) {
	case *Repeated:
		return formatList(*list)
	case *CommaList:
		return formatList(*list)
	}
	return formatValue(option.given[len(option.given)-1])
}

func formatDefault(f *flag.Flag, option *recorder) string {
	switch {
	case option.isList():
		return "[]"
	case option.IsBoolFlag(), hasDefault(f):
		return formatValue(f.DefValue)
	}
	return ""
}

func hasDefault(f *flag.Flag) bool {
	return !slices.Contains([]string{"", "0", "0s", "false"}, f.DefValue)
}

func formatList(items []string) string {
	var quoted []string
	for _, item := range items {
		quoted = append(quoted, strconv.Quote(item))
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}

var plainScalar = lazyregexp.New(`^[\w/]([\w/.:=+-]*[\w/])?$`)

// formatValue returns text as a YAML scalar.
func formatValue(text string) string {
	if plainScalar.MatchString(text) && !strings.EqualFold(text, "null") {
		return text
	}
	return strconv.Quote(text)
}

// PrintFlags writes the help of each flag. Unlike flag.PrintDefaults it spells them with two hyphens, as the manuals do.
func PrintFlags(w io.Writer, flags *flag.FlagSet) {
	flags.VisitAll(func(f *flag.Flag) {
		placeholder, usage := flag.UnquoteUsage(f)
		if hasDefault(f) {
			usage += " (default " + f.DefValue + ")"
		}
		const indent = "\n        "
		fmt.Fprintln(w, "  "+strings.TrimSpace("--"+f.Name+" "+placeholder)+indent+strings.ReplaceAll(usage, "\n", indent))
	})
}
