package check

import (
	"fmt"
	"strings"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// Property names what a checker checks.
type Property string

// The properties.
const (
	Linearizable    Property = "linearizable"
	ExactlyOnce     Property = "exactly-once"
	OneAttempt      Property = "one-attempt"
	NewestResume    Property = "newest-resume"
	CheckpointsKept Property = "checkpoints-kept"
	setAside        Property = "set-aside"
	localSets       Property = "local-sets"
	RestartsCaused  Property = "restarts-caused"
	EqualDigests    Property = "equal-digests"
	Constraints     Property = "constraints"
	Progress        Property = "progress"
	JobsBlamed      Property = "jobs-blamed"
	NodesCharged    Property = "nodes-charged"
)

// maxShown bounds the violations that a result prints. One defect often causes hundreds.
const maxShown = 10

// Result is the verdict on one property.
type Result struct {
	Property Property
	// Checked counts the cases that could have violated the property. Unit says what they are.
	Checked int
	Unit    string
	// Violations each name the job, attempt or request.
	Violations []string
	// Exceptions are cases that the guarantees exclude.
	Exceptions []string
}

// All runs every checker.
func All(r history.Record) []Result {
	return []Result{
		checkLinearizable(r), checkExactlyOnce(r), checkOneAttempt(r), checkNewestResume(r), checkCheckpointsKept(r), checkLocalSets(r),
		checkRestartsCaused(r), checkEqualDigests(r), checkConstraints(r), checkProgress(r), checkJobsBlamed(r), checkNodesCharged(r),
		checkSetAside(r),
	}
}

// Failed reports whether the property was violated, or nothing was checked.
func (r Result) Failed() bool { return len(r.Violations) > 0 || r.Checked == 0 }

// Violated is how the text of a result with violations begins.
func (p Property) Violated() string { return "VIOLATED " + string(p) + ":" }

func (r Result) String() string {
	var text strings.Builder
	switch {
	case len(r.Violations) > 0:
		fmt.Fprintf(&text, "%s %d times in %d %s", r.Property.Violated(), len(r.Violations), r.Checked, r.Unit)
	case r.Checked == 0:
		fmt.Fprintf(&text, "UNCHECKED %s: the run had no %s", r.Property, r.Unit)
	default:
		fmt.Fprintf(&text, "ok %s: %d %s", r.Property, r.Checked, r.Unit)
	}
	for _, violation := range r.Violations[:min(len(r.Violations), maxShown)] {
		text.WriteString("\n  " + violation)
	}
	for _, exception := range r.Exceptions {
		text.WriteString("\n  not guaranteed: " + exception)
	}
	return text.String()
}

func (r *Result) addViolation(format string, args ...any) {
	r.Violations = append(r.Violations, fmt.Sprintf(format, args...))
}

// addCase records a violation, unless the guarantees exclude the case. Then the excuse says why.
func (r *Result) addCase(message string, isExcused bool, excuse string) {
	if isExcused {
		r.Exceptions = append(r.Exceptions, message+" ("+excuse+")")
	} else {
		r.Violations = append(r.Violations, message)
	}
}

// clock formats a time for comparison with the logs.
func clock(t time.Time) string { return t.UTC().Format("15:04:05.000") }

// eventsByJob groups the events, and keeps their order.
func eventsByJob(r history.Record) map[uint32][]history.Event {
	events := map[uint32][]history.Event{}
	for _, e := range r.Events {
		events[e.JobID] = append(events[e.JobID], e)
	}
	return events
}
