package steptrace

import (
	"log/slog"
	"slices"
	"time"
)

// The stages of a step on a node, in the order in which a launch goes through them.
const (
	Ordered  = "ordered"  // the order to prepare was taken in
	Recorded = "recorded" // its directory and record are made
	Fetched  = "fetched"  // script and environment are here
	Launched = "launched" // its supervisor has the plan
	Prepared = "prepared" // the supervisor is ready
	Start    = "start"    // the order to start was given to the supervisor
	Started  = "started"  // the supervisor said that the tasks were executed
	Ended    = "ended"    // the supervisor said how they ended
	Reported = "reported" // the end is in the journal
)

// stage is when a step reached a stage.
type stage struct {
	name string
	at   time.Time
}

// Stages is how a step got where it is. At most one entry for each name, so that it stays small.
type Stages []stage

// Mark notes the first time at which a stage is reached.
func (l *Stages) Mark(name string) {
	if l.indexOf(name) < 0 {
		*l = append(*l, stage{name, time.Now()})
	}
}

// indexOf returns the position of a stage; -1 if it was not reached.
func (l Stages) indexOf(name string) int {
	return slices.IndexFunc(l, func(s stage) bool { return s.name == name })
}

// LogValue shows the first stage as a time of day and the others as milliseconds after it.
func (l Stages) LogValue() slog.Value {
	var attrs []slog.Attr
	for i, s := range l {
		if i == 0 {
			attrs = append(attrs, slog.String(s.name, s.at.UTC().Format("15:04:05.000000")))
			continue
		}
		attrs = append(attrs, slog.Float64(s.name, float64(s.at.Sub(l[0].at).Microseconds())/1000))
	}
	return slog.GroupValue(attrs...)
}

// Has reports whether a stage was reached.
func (l Stages) Has(name string) bool { return l.indexOf(name) >= 0 }
