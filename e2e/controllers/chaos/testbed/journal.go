package testbed

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// Logf prints a line with the time, in the zone of the daemons' logs.
func (b *Testbed) Logf(format string, args ...any) {
	fmt.Fprintln(b.log, time.Now().UTC().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// Begin notes the start of a fault. Calling end puts the fault in the journal.
func (b *Testbed) Begin(fault history.Fault) (end func()) {
	fault.Start = time.Now()
	b.Logf("begin %s %s %s", fault.Kind, strings.Join(fault.Hosts, ","), fault.Detail)
	return func() {
		fault.End = time.Now()
		b.Logf("end   %s %s", fault.Kind, strings.Join(fault.Hosts, ","))
		b.journalMu.Lock()
		defer b.journalMu.Unlock()
		b.journal = append(b.journal, fault)
	}
}

// Journal returns the faults that have ended.
func (b *Testbed) Journal() []history.Fault {
	b.journalMu.Lock()
	defer b.journalMu.Unlock()
	return slices.Clone(b.journal)
}
