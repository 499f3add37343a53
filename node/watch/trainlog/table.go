package trainlog

import (
	"slices"
	"strings"
)

// table reads rows of numbers under a heading that names a counter and a loss.
type table struct{ columns []string }

func isColumnRule(r rune) bool { return strings.ContainsRune("|,\t│┃", r) }

// takeHeading looks at a line without numbers.
func (t *table) takeHeading(line string) {
	if !strings.Contains(line, "loss") {
		return
	}
	// A single space may be within a title, as in "training loss".
	columns := strings.FieldsFunc(strings.ReplaceAll(line, "  ", "|"), isColumnRule)
	columns = slices.DeleteFunc(columns, func(title string) bool { return title == " " })
	if len(columns) == 1 {
		columns = strings.Fields(line)
	}
	fields, _ := splitFields(nil, strings.Join(columns, "=1, ")+"=1")
	if interpret(fields).kind != noCounter {
		t.columns = columns
	}
}

// label puts the titles before the cells of a row. It returns any other line as it is.
func (t *table) label(line string, endsWithBar bool) string {
	if t.columns == nil {
		return line
	}
	cells := strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || isColumnRule(r) })
	if len(cells) < len(t.columns) || len(cells) > len(t.columns) && !endsWithBar {
		return line
	}
	for i, title := range t.columns {
		if _, length := readNumber(cells[i]); length == 0 && cells[i] != "-" {
			return line
		}
		cells[i] = title + "=" + cells[i]
	}
	return strings.Join(cells, ", ")
}
