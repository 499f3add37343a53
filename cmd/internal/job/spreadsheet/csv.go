package spreadsheet

import (
	"encoding/csv"
	"io"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	"github.com/muster-hpc/muster/proto/notation"
)

// formulaStart also matches after a semicolon or comma, where a spreadsheet with another list separator begins a cell, behind
// blanks and quotes that it may strip, and the full-width signs that some locales accept.
var formulaStart = lazyregexp.New(`(^|[;,])([\s\p{Z}"]*[=+\-@＝＋－＠])`)

// WriteCSV writes rows of text. Control characters become escapes. A negative number counts as a formula.
func WriteCSV(w io.Writer, rows [][]string) error {
	safe := make([][]string, len(rows))
	for i, row := range rows {
		for _, cell := range row {
			safe[i] = append(safe[i], formulaStart.ReplaceAllString(notation.Printable(cell), "$1'$2"))
		}
	}
	return csv.NewWriter(w).WriteAll(safe)
}
