package spreadsheet

import (
	"encoding/csv"
	"strings"
	"testing"
)

func TestNoCellCanBeginAFormula(t *testing.T) {
	for cell, want := range map[string]string{
		"vision-lab": "vision-lab", "ann@example.org": "ann@example.org", "12.5": "12.5", `a "b", c`: `a "b", c`,
		"2026-03-01T00:00:00+01:00": "2026-03-01T00:00:00+01:00",

		"=1+1": "'=1+1", "+1": "'+1", "-1+1": "'-1+1", "@SUM(A1)": "'@SUM(A1)", "  =1": "'  =1", "＝1": "'＝1",
		"a;=1;-2": "a;'=1;'-2", `a",=1`: `a",'=1`, `a;"=1"`: `a;'"=1"`, "\t=1": `\t=1`, "a\r\n=1": `a\r\n=1`,
	} {
		var out strings.Builder
		if err := WriteCSV(&out, [][]string{{cell, "next"}}); err != nil {
			t.Fatal(err)
		}
		rows, err := csv.NewReader(strings.NewReader(out.String())).ReadAll()
		if err != nil || len(rows) != 1 || len(rows[0]) != 2 || rows[0][0] != want {
			t.Errorf("%q is read as %q, %v; want %q", cell, rows, err, want)
		}
	}
}
