package joblog

import (
	"fmt"
	"os"
	"testing"
	"time"
)

func beginWithNaN(t *testing.T) (*job, *os.File) {
	j := newJob(t)
	out := j.name("out")
	j.expect("")
	train(out, 7, "nan")
	j.expect("")
	return j, out
}

func (j *job) ageDoubt(by time.Duration) { j.reporter.doubt.since = j.reporter.doubt.since.Add(-by) }

func TestAQuotedNaNDoesNotFailASoundTraining(t *testing.T) {
	j, out := beginWithNaN(t)
	fmt.Fprintln(out, "loading")
	j.ageDoubt(silentDoubt)
	j.expect("")
	train(out, 1, "2.5")
	j.expect("first 1, step 1")
	j.ageDoubt(startUpDoubt)
	j.expect("")
	j.startAgent("")
	j.expect("")
}

func TestAFirstNaNFailsUnlessASoundLossFollows(t *testing.T) {
	j, _ := beginWithNaN(t)
	j.ageDoubt(silentDoubt)
	j.expect("failed after 0")

	j, out := beginWithNaN(t)
	train(out, 8, "nan")
	j.expect("failed after 0")

	j, _ = beginWithNaN(t)
	j.expectOf(question{catchesUp: true, isLast: true}, "failed after 0")
}
