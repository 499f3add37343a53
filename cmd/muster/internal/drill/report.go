package drill

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

var kindNames = map[apiv1.Drill_Kind]string{apiv1.Drill_KIND_CRASH: "crash", apiv1.Drill_KIND_NOTICE: "notice"}

// report prints the answers and the costs, and returns an error unless the job has passed. stop, which may be nil, is
// why the drill has ended early.
func (d *drill) report(stop error) error {
	checks := d.job.Protection.GetChecks()
	for i, c := range checks {
		if c.Question == d.failedResume.GetQuestion() {
			checks[i] = d.failedResume
		}
	}
	verdict := cmp.Or(stop, d.judgeAnswers())
	if d.app.JSON {
		return cmp.Or(d.app.PrintJSON(d.job), verdict)
	}
	fmt.Fprintln(d.app.Out)
	for _, line := range jobreport.ProtectionLines(d.job.Protection) {
		fmt.Fprintln(d.app.Out, notation.Printable(line))
	}
	d.printCosts()
	if verdict == nil {
		fmt.Fprintf(d.app.Out, "\nJob %d has passed the drill, and runs on.\n", d.id)
	}
	return verdict
}

// judgeAnswers accepts an open answer only about hangs and NaNs, which a drill does not cause.
func (d *drill) judgeAnswers() error {
	var faults []string
	for _, c := range d.job.Protection.GetChecks() {
		mayBeOpen := c.Question == apiv1.ProtectionCheck_QUESTION_HANGS || c.Question == apiv1.ProtectionCheck_QUESTION_NANS
		if c.Answer == no || c.Answer != yes && !mayBeOpen {
			question, answer := jobreport.CheckWords(c)
			faults = append(faults, question+": "+answer)
		}
	}
	if len(faults) > 0 {
		return fmt.Errorf("job %d runs on, but has not passed the drill (%s)", d.id, strings.Join(faults, "; "))
	}
	return nil
}

// printCosts prints a row for each failure after which the program has resumed.
func (d *drill) printCosts() {
	table := tabwriter.NewWriter(d.app.Out, 0, 0, 2, ' ', 0)
	defer table.Flush()
	heading := "\nCOST\tLOST WORK\tEXIT\tCHECKS AND LAUNCH\tTO FIRST STEP\tTOTAL\n"
	for _, number := range d.drilled {
		a := d.findAttempt(number)
		i := slices.IndexFunc(d.job.Attempts, func(b *apiv1.Attempt) bool { return b.Number > number && firstSign(b) != nil })
		if i < 0 || a.GetDrill().GetResume().GetAnswer() != yes {
			continue
		}
		next := d.job.Attempts[i]
		saved := cmp.Or(next.LocalResume.GetSaveTime(), next.Resume.GetSaveTime(), a.Drill.Time)
		moments := []*timestamppb.Timestamp{saved, d.findEndOfWork(a), a.EndTime, next.StartTime, firstSign(next)}
		fmt.Fprint(table, heading, kindNames[a.Drill.Kind])
		heading = ""
		var total time.Duration
		for i, end := range moments[1:] {
			phase := max(0, end.AsTime().Sub(moments[i].AsTime())).Round(100 * time.Millisecond)
			fmt.Fprintf(table, "\t%.1f s", phase.Seconds())
			total += phase
		}
		fmt.Fprintf(table, "\t%.1f s\n", total.Seconds())
	}
}

// findEndOfWork returns until when a drilled attempt counts as training. A program that ignores its notice trains on.
func (d *drill) findEndOfWork(a *apiv1.Attempt) *timestamppb.Timestamp {
	savesAtNotice := slices.ContainsFunc(d.job.Protection.GetChecks(), func(c *apiv1.ProtectionCheck) bool {
		return c.Question == apiv1.ProtectionCheck_QUESTION_NOTICE && c.Answer == yes
	})
	if a.Drill.Kind == apiv1.Drill_KIND_NOTICE && !savesAtNotice {
		return a.EndTime
	}
	return a.Drill.Time
}

// firstSign returns when an attempt first reported progress, or else first saved; nil if it has done neither.
func firstSign(a *apiv1.Attempt) *timestamppb.Timestamp {
	return cmp.Or(a.Progress.GetFirstTime(), a.Watch.GetFirstSignTime())
}
