package cli

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/muster-hpc/muster/proto/notation"
)

// writeBytes is how much output is gathered before it is written: a little less than a pipe holds.
const writeBytes = 60 << 10

// Table prints rows in aligned columns.
type Table struct {
	Header []string
	Right  map[int]bool // columns that are aligned to the right
	rows   [][]string
	Paint  map[int]func(string) string // colour of a column's cells, by their text; only on terminals
}

// Add adds a row. What users named is in the cells: a terminal must not obey it.
func (t *Table) Add(cells ...string) {
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = notation.Printable(cell)
	}
	t.rows = append(t.rows, row)
}

// KeepLast drops all but the last rows.
func (t *Table) KeepLast(count int) { t.rows = t.rows[max(0, len(t.rows)-count):] }

// Write prints the table; the last column is not padded.
func (t *Table) Write(w io.Writer, colour bool) {
	widths := make([]int, len(t.Header))
	for _, row := range append([][]string{t.Header}, t.rows...) {
		for i, cell := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	out := bufio.NewWriterSize(w, writeBytes)
	defer out.Flush()
	var line []byte
	writeLine := func(row []string, head bool) {
		line = line[:0]
		for i, cell := range row {
			blanks := strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell))
			switch {
			case colour && head:
				cell = "\x1b[1m" + cell + "\x1b[0m"
			case colour && t.Paint[i] != nil:
				cell = t.Paint[i](cell)
			}
			if t.Right[i] {
				line = append(append(line, blanks...), cell...)
			} else {
				line = append(append(line, cell...), blanks...)
			}
			line = append(line, "  "...)
		}
		out.Write(append(bytes.TrimRight(line, " "), '\n'))
	}
	writeLine(t.Header, true)
	for _, row := range t.rows {
		writeLine(row, false)
	}
}

// Colours.
const (
	Red    = "31"
	Green  = "32"
	Yellow = "33"
	Blue   = "34"
	Grey   = "90"
)

// Paint writes text in one of the colours, or unchanged if the colour is "".
func Paint(colour, text string) string {
	if colour == "" {
		return text
	}
	return "\x1b[" + colour + "m" + text + "\x1b[0m"
}

// PaintState colours the names of job, step and node states.
func PaintState(state string) string {
	word, _, _ := strings.Cut(state, "+")
	return Paint(map[string]string{
		"RUNNING": Green, "UP": Green, "COMPLETED": Blue, "PENDING": Yellow, "CONFIGURING": Yellow, "PREPARING": Yellow,
		"COMPLETING": Yellow, "ENDING": Yellow, "FAILED": Red, "NODE_FAIL": Red, "TIMEOUT": Red, "OUT_OF_MEMORY": Red, "DOWN": Red,
		"BOOT_FAIL": Red, "DEADLINE": Red, "CANCELLED": Grey, "PREEMPTED": Grey, "DRAINED": Yellow, "DRAINING": Yellow,
	}[word], state)
}

// Fields prints names and values of one thing, a line each; empty values are left out.
type Fields struct{ rows [][2]string }

// Add adds a line, unless its value is empty.
func (f *Fields) Add(name, format string, args ...any) {
	if text := fmt.Sprintf(format, args...); text != "" {
		f.rows = append(f.rows, [2]string{name, notation.Printable(text)})
	}
}

// Write prints the lines with their values aligned.
func (f *Fields) Write(w io.Writer) {
	width := 0
	for _, row := range f.rows {
		width = max(width, len(row[0]))
	}
	for _, row := range f.rows {
		fmt.Fprintf(w, "%-*s  %s\n", width, row[0], row[1])
	}
}

// PaintStates paints one column as states.
func PaintStates(column int) map[int]func(string) string {
	return map[int]func(string) string{column: PaintState}
}
