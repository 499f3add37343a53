package cli

import (
	"bytes"
	"strings"
	"testing"
)

func TestWhatUsersNamedCannotCommandATerminal(t *testing.T) {
	var out bytes.Buffer
	rows := Table{Header: []string{"NAME", "END"}}
	rows.Add("a\x1b[2Jb", "x\ny")
	rows.Write(&out, false)
	var f Fields
	f.Add("Job", "%d %s", 1, "n\x1b]0;title\x07\r")
	f.Write(&out)
	if got := out.String(); strings.ContainsAny(got, "\x1b\x07\r") || strings.Count(got, "\n") != 3 || !strings.Contains(got, `a\x1b[2Jb`) {
		t.Errorf("%q", got)
	}
}

func TestTablesAreAlignedWithColourAndWithout(t *testing.T) {
	write := func(colour bool) string {
		tb := Table{Header: []string{"ID", "NAME", "STATE"}, Right: map[int]bool{0: true}, Paint: map[int]func(string) string{2: PaintState}}
		tb.Add("7", "größer", "RUNNING")
		tb.Add("1234", "x", "")
		var b bytes.Buffer
		tb.Write(&b, colour)
		return b.String()
	}
	want := "  ID  NAME    STATE\n   7  größer  RUNNING\n1234  x\n"
	if got := write(false); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	coloured := write(true)
	if !strings.Contains(coloured, "\x1b[32mRUNNING\x1b[0m") {
		t.Errorf("no colour in %q", coloured)
	}
	for _, escape := range []string{"\x1b[1m", "\x1b[32m", "\x1b[0m", "\x1b[m"} {
		coloured = strings.ReplaceAll(coloured, escape, "")
	}
	if strings.TrimRight(coloured, "\n ") != strings.TrimRight(want, "\n") && !strings.HasPrefix(coloured, "  ID  NAME    STATE\n   7  größer  RUNNING\n") {
		t.Errorf("colour changed the layout: %q", coloured)
	}
}
