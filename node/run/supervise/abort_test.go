package supervise

import (
	"testing"

	"github.com/muster-hpc/muster/node/run/pmi"
)

func TestTheMessageOfAnAbortIsLeftOutWhateverTheWording(t *testing.T) {
	got := withoutAbortMessage(pmi.Failure{Rank: 2, Code: 7, Sentence: "MPI_Abort (hunter2) in rank 2"})
	if got != "task 2 aborted the step with exit code 7" {
		t.Errorf("got %q", got)
	}
}
