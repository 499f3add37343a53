package desired

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestASaveIsCopiedUntilItsProgramIsSeenToResume(t *testing.T) {
	for name, c := range map[string]struct {
		path                                        string
		writerFirstStep, writerResumedAt, firstStep uint64
		isCopied                                    bool
	}{
		"it prints no steps":       {path: "/run/last.pt", isCopied: true},
		"it has printed none yet":  {path: "/run/last.pt", writerFirstStep: 1, isCopied: true},
		"its log shows the resume": {path: "/run/last.pt", writerFirstStep: 1, firstStep: 501},
		"it has resumed before":    {path: "/run/last.pt", writerResumedAt: 100},
		"each save has a new name": {path: "/run/step-500.pt"},
	} {
		save := &apiv1.Checkpoint{Path: c.path, Step: 500, ManifestHash: "a", Fence: &apiv1.Fence{Attempt: 1}}
		writer := &apiv1.Attempt{JobId: 7, Number: 1, FirstTrainingStep: c.writerFirstStep, Resume: &apiv1.ResumePoint{Step: c.writerResumedAt}}
		resume := &apiv1.ResumePoint{Path: c.path, Step: 500, ManifestHash: "a", Attempt: 1}
		running := &apiv1.Attempt{JobId: 7, Number: 2, FirstTrainingStep: c.firstStep, Resume: resume}
		view := &fakeView{attempts: []*apiv1.Attempt{writer, running}, ledger: []*apiv1.Checkpoint{save}}
		if got := findEndangeredResumePoint(view, running); (got == save) != c.isCopied {
			t.Errorf("%s: the save to copy is %v", name, got)
		}
	}
}
