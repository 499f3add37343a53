package format

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/proto/notation"
)

// Named is a column of sacct and sstat.
type Named[T any] struct {
	// Name is its header, and how it is asked for.
	Name string
	// Width is the number of characters; a negative one aligns to the left.
	Width int
	// Value is the text of a row.
	Value func(T) string
}

// List is how sacct and sstat write rows.
type List[T any] struct {
	columns   []Named[T]
	delimiter string // parsable output; empty: columns of their widths
	trailing  bool   // a delimiter after the last column too
	header    bool
}

// NewList reads the layout of a command line: --format, otherwise the usual one, and --noheader, --parsable, --parsable2, --delimiter.
func NewList[T any](fields []Named[T], usual string, o *option.Set) (*List[T], error) {
	l := &List[T]{header: !o.Has("noheader")}
	if v, ok := o.Get("format"); ok {
		usual = v.Text
	}
	for item := range strings.SplitSeq(usual, ",") {
		item = strings.TrimSpace(item)
		if item == "" {
			continue
		}
		if strings.EqualFold(item, "ALL") {
			l.columns = append(l.columns, fields...)
			continue
		}
		name, width, sized := strings.Cut(item, "%")
		i := find(fields, name)
		if i < 0 {
			return nil, fmt.Errorf("Invalid field requested: \"%s\"", name)
		}
		f := fields[i]
		if sized {
			n, err := parseWidth(width)
			if err != nil || width == "" {
				return nil, fmt.Errorf("Invalid width of a field: %q; write a number up to %d", item, maxWidth)
			}
			if n != 0 {
				f.Width = n
			}
		}
		l.columns = append(l.columns, f)
	}
	if o.Has("parsable") || o.Has("parsable2") {
		l.delimiter, l.trailing = "|", !o.Has("parsable2")
		if v, ok := o.Get("delimiter"); ok && v.Text != "" {
			l.delimiter = v.Text
		}
	}
	return l, nil
}

// find returns the place of a column by its name, in any case, or by the beginning of it; -1 if there is none.
func find[T any](fields []Named[T], name string) int {
	low := strings.ToLower(name)
	if i := slices.IndexFunc(fields, func(f Named[T]) bool { return strings.ToLower(f.Name) == low }); i >= 0 || low == "" {
		return i
	}
	return slices.IndexFunc(fields, func(f Named[T]) bool { return strings.HasPrefix(strings.ToLower(f.Name), low) })
}

// Write prints the header and the rows.
func (l *List[T]) Write(to io.Writer, rows []T) error {
	text := l.AppendHeader(nil)
	for _, row := range rows {
		text = l.AppendRow(text, row)
	}
	_, err := to.Write(text)
	return err
}

// AppendHeader appends the header's lines, if the list has any.
func (l *List[T]) AppendHeader(to []byte) []byte {
	if !l.header {
		return to
	}
	to = l.appendLine(to, l.heading)
	if l.delimiter == "" {
		to = l.appendLine(to, func(f Named[T]) string { return strings.Repeat("-", max(f.Width, -f.Width)) })
	}
	return to
}

// AppendRow appends a row's line.
func (l *List[T]) AppendRow(to []byte, row T) []byte {
	return l.appendLine(to, func(f Named[T]) string { return notation.Printable(f.Value(row)) })
}

// heading cuts a column's name to its width. Only values get a "+".
func (l *List[T]) heading(f Named[T]) string {
	if l.delimiter != "" {
		return f.Name
	}
	return f.Name[:min(len(f.Name), max(f.Width, -f.Width))]
}

func (l *List[T]) appendLine(to []byte, text func(Named[T]) string) []byte {
	for i, f := range l.columns {
		if l.delimiter == "" {
			to = append(append(to, pad(text(f), f.Width)...), ' ')
			continue
		}
		if i+1 < len(l.columns) {
			to = append(to, escapeDelimiter(f.Name, text(f), l.delimiter)...)
		} else { // nothing follows that the text could shift
			to = append(to, text(f)...)
		}
		if l.trailing || i+1 < len(l.columns) {
			to = append(to, l.delimiter...)
		}
	}
	return append(to, '\n')
}

// pad puts text into a field; what is too wide ends with "+".
func pad(text string, width int) string {
	left := width < 0
	width = max(width, -width)
	n := utf8.RuneCountInString(text)
	switch {
	case n > width:
		return string([]rune(text)[:width-1]) + "+"
	case left:
		return text + strings.Repeat(" ", width-n)
	}
	return strings.Repeat(" ", width-n) + text
}

// NameList lists the names of columns, four in a line, as --helpformat does.
func NameList[T any](to io.Writer, fields []Named[T]) {
	for i, f := range fields {
		end := ""
		if i%4 == 3 || i == len(fields)-1 {
			end = "\n"
		}
		fmt.Fprintf(to, "%-19s %s", f.Name, end)
	}
}
