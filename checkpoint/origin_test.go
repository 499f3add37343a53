package checkpoint

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func second(n int64) *timestamppb.Timestamp { return timestamppb.New(time.Unix(n, 0)) }

// elementOf returns an element of array 40 that declares /d and started at a second.
func elementOf(array string, index uint32, started int64, acceptOlder bool) Writer {
	return Writer{
		Job: &apiv1.Job{
			Id: 40 + index, Status: &apiv1.JobStatus{ArrayJobId: 40, ArrayIndexes: fmt.Sprint(index)},
			Spec: &apiv1.JobSpec{Array: array, Checkpoint: &apiv1.CheckpointOptions{Directories: []string{"/d"}, AcceptOlder: acceptOlder}},
		},
		Attempts: []*apiv1.Attempt{{StartTime: second(started)}},
	}
}

// scan enters what is new among the files, as agent and controllers do. Each checkpoint was saved at the second of its step.
func (w *Writer) scan(files string, others ...Writer) {
	found := entriesOf(files)
	isNamed, ofSibling := ByElement(w.Job, found)
	for i, c := range found {
		if ofSibling[i] || slices.ContainsFunc(w.Ledger, func(o *apiv1.Checkpoint) bool { return o.Path == c.Path }) {
			continue
		}
		c.ModifyTime = second(int64(c.Step))
		if isNamed[i] {
			c.Origin = originOwn
		}
		a := Attribute(c, *w, others)
		c.Origin, c.OtherJobId, c.Shared = a.Origin, a.OtherJob, a.Shared
		w.Ledger = append(w.Ledger, c)
	}
}

// outcome returns what the job resumes from, and what it removes if it keeps one step.
func (w *Writer) outcome() (resume, removed string) {
	for i, excluded := range Excluded(w.Job, w.Ledger) {
		w.Ledger[i].Excluded = excluded
	}
	best := Candidates(w.Ledger, nil)
	return namesOf(best[:min(1, len(best))]), namesOf(Removed(Plan(w.Ledger, Policy{Keep: 1, Job: w.Job})))
}

func TestAnElementTakesOnlyTheSeriesThatIsKnownToBeItsOwn(t *testing.T) {
	const run1, run2 = "run1/step10@10 run1/step20@20 ", "run2/step10@10 run2/step20@20 "
	for _, c := range []struct {
		name, array             string
		index                   uint32
		started, siblingStarted int64
		acceptOlder             bool
		scans                   []string
		resume, removed         string
	}{
		{name: "named by index", array: "1-2", index: 2, scans: []string{run1 + run2}, resume: "run2/step20", removed: "run2/step10"},
		{name: "confirmed later", array: "1-2", index: 2, scans: []string{"run2/step10@10", run1 + run2}, resume: "run2/step20", removed: "run2/step10"},
		{name: "shifted", array: "0-7%3", index: 1, scans: []string{run1 + run2}},
		{name: "shifted, one series", array: "0-7%3", index: 1, scans: []string{run1}},
		{name: "shifted, ran alone", array: "0-7%1", siblingStarted: 99, scans: []string{run1}, resume: "run1/step20", removed: "run1/step10"},
		{name: "shifted down", array: "1-3", index: 1, scans: []string{run1, run1 + "run0/step30@30"}},
		{name: "saved before its start", array: "1-2", index: 1, started: 15, scans: []string{run1 + run2}},
		{name: "LoRA ranks", array: "0-3", scans: []string{"lora_rank0/step10@10 lora_rank3/step20@20"}, resume: "lora_rank0/step10"},
		{name: "ranks that are no processes", array: "1-2", index: 1, scans: []string{"rank1/step10@10 rank2/step20@20"}, resume: "rank1/step10"},
		{name: "ranks of processes", array: "0-3", scans: []string{"a/rank0/step10@10 a/rank3/step10@10 b/rank0/step20@20"}},
		{name: "job ids", array: "0-1", index: 1, scans: []string{"41/step10@10 41/step20@20"}, resume: "41/step20", removed: "41/step10"},
		{name: "the array's id", array: "0-1", scans: []string{"40/step10@10 40/step20@20 41/step30@30"}, resume: "40/step20", removed: "40/step10"},
		{name: "a directory for the array", array: "0-1", scans: []string{"40/a/step10@10 40/b/step20@20"}},
		{name: "indexes in the array's directory", array: "0-1", index: 1, scans: []string{"40/0/step20@20 40/1/step10@10"}, resume: "40/1/step10"},
		{name: "resubmitted, by index", array: "1-2", index: 2, started: 99, siblingStarted: 99, acceptOlder: true,
			scans: []string{run1 + run2}, resume: "run2/step20", removed: "run2/step10"},
		{name: "resubmitted, by name", array: "0-2", started: 99, siblingStarted: 99, acceptOlder: true,
			scans: []string{"a/step10@10 a/step20@20 seed_42/step30@30"}},
		{name: "resubmitted, flat", array: "0-2", started: 99, siblingStarted: 99, acceptOlder: true,
			scans: []string{"a_step10@10 a_step20@20 b_step30@30"}},
		{name: "a new element", array: "3", index: 3, started: 99, siblingStarted: 99, acceptOlder: true, scans: []string{run2}},
		{name: "a chain", array: "0-9%1", index: 1, started: 99, siblingStarted: 999, acceptOlder: true,
			scans: []string{"step10@10 step20@20"}, resume: "step20", removed: "step10"},
	} {
		self, sibling := elementOf(c.array, c.index, c.started, c.acceptOlder), elementOf(c.array, c.index^3, c.siblingStarted, false)
		for _, files := range c.scans {
			if c.siblingStarted == 0 {
				sibling.scan(files, self)
			}
			self.scan(files, sibling)
		}
		if resume, removed := self.outcome(); resume != c.resume || removed != c.removed {
			t.Errorf("%s: resumes from %q and removes %q, want %q and %q", c.name, resume, removed, c.resume, c.removed)
		}
	}
}

func TestAnElementDoesNotTakeTheSeriesOfASiblingThatHasLeftTheState(t *testing.T) {
	self := elementOf("0-7", 1, 0, false)
	self.scan("run1/step10@10")
	self.Attempts[0].State, self.Attempts[0].EndTime = apiv1.AttemptState_ATTEMPT_STATE_ENDED, second(15)
	self.Attempts = append(self.Attempts, &apiv1.Attempt{})
	self.scan("run1/step10@10 run2/step14@14 b/step9000@9000")
	if resume, _ := self.outcome(); resume != "run1/step10" {
		t.Errorf("resumes from %q", resume)
	}
}

func TestSmallJobIDsAreNotMistakenForShiftedIndexes(t *testing.T) {
	self := elementOf("1-3", 1, 0, false)
	self.Job.Id, self.Job.Status.ArrayJobId = 1, 1
	if own, _ := ByElement(self.Job, entriesOf("run0/step1@1 run1/step1@1 run2/step1@1")); slices.Contains(own, true) {
		t.Errorf("own: %v", own)
	}
}

func TestAStepThatLacksAPartIsNotResumedFrom(t *testing.T) {
	for ledger, want := range map[string]string{
		"3/model@3 3/optim@3 4/model@4":                            "3/optim",
		"3/model@3 3/optim@3 4/model@4 4/optim@4p":                 "3/optim",
		"3/model@3 3/optim@3 4/model@4 4/optim@4":                  "4/optim",
		"3/model/state.pt@u 3/optim/state.pt@ 4/optim/state.pt@":   "3/optim/state.pt",
		"model_step3.pt@3u optim_step3.pt@3 optim_step4.pt@4":      "optim_step3.pt",
		"model_step3.pt@3p optim_step3.pt@3 optim_step4.pt@4":      "optim_step4.pt",
		"actor/step2@2 actor/step3@3 critic/step3@3 actor/step4@4": "actor/step4",
		"ema_step1@1 ckpt_step1@1 ckpt_step2@2 ckpt_step3@3":       "ckpt_step3",
		"best_step1@1 ckpt_step1@1 ckpt_step2@2":                   "ckpt_step2",
		"seed1/step1@1 seed2/step1@1 seed2/step2@2":                "seed2/step2",
		"warmup/step1@1 warmup/step2@2 main/step3@3":               "main/step3",
	} {
		w := Writer{Ledger: entriesOf(ledger)}
		if got, _ := w.outcome(); got != want {
			t.Errorf("%s: resumes from %q, want %q", ledger, got, want)
		}
	}
}

func TestASaveThatWasEnteredLateIsNoRegression(t *testing.T) {
	ledger := entriesOf("24@24 8@8 16@16")
	for i, saved := range []int64{24, 8, 30} {
		ledger[i].ModifyTime, ledger[i].Regressed = second(saved), i > 0
	}
	if got := Regressed(ledger); !slices.Equal(got, []bool{false, false, true}) {
		t.Errorf("regressed: %v", got)
	}
}

func TestTheSecondPartOfAStepIsNoRegression(t *testing.T) {
	ledger := entriesOf("2/model@2 2/optim@2 1/model@1")
	ledger[1].Regressed, ledger[2].Regressed = true, true
	if got := Regressed(ledger); !slices.Equal(got, []bool{false, false, true}) {
		t.Errorf("regressed: %v", got)
	}
}
