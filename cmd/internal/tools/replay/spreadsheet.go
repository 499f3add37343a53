package replay

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// A spreadsheet stores a date as the days since 1900, and a time below a day as a fraction. sacct writes neither.
var (
	spreadsheetDate = lazyregexp.New(`^[3-7]\d{4}([.,]\d+)?$`)
	spreadsheetSpan = lazyregexp.New(`^(0|0[.,]\d+|\d([.,]\d+)?[eE]-\d+)$`)
)

// daysBefore1970 is a spreadsheet's number for 1970-01-01.
const daysBefore1970, secondsPerDay = 25_569, 86_400

// restoreTimes rewrites a spreadsheet's numbers as sacct's times, and reports whether there were any.
func (r sacctRow) restoreTimes() (found bool) {
	for i, name := range r.header.names {
		text := strings.TrimSpace(r.fields[i])
		switch name {
		case "submit", "eligible", "start", "end":
			if spreadsheetDate.MatchString(text) {
				r.fields[i], found = fmt.Sprint(daysAsSeconds(text)-daysBefore1970*secondsPerDay), true
			}
		case "elapsed", "timelimit":
			if spreadsheetSpan.MatchString(text) {
				r.fields[i], found = value.Padded(daysAsSeconds(text)), true
			}
		}
	}
	return found
}

func daysAsSeconds(text string) int64 {
	days, _ := strconv.ParseFloat(strings.Replace(text, ",", ".", 1), 64) // It has matched a pattern.
	return int64(math.Round(days * secondsPerDay))
}
