package protection

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/proto/frameworks"
)

// plainLoop has the remedies that apply where a framework has none of its own.
var plainLoop = frameworks.Remedies{
	Save:   "save regularly under a name such as ckpt_step100.pt, or run muster checkpoint commit after each save",
	Load:   "load the newest checkpoint at the start, and go on from its step; with --checkpoint-dir, its path is in $MUSTER_CHECKPOINT_PATH",
	Log:    "print the step and the loss on one line, or describe your lines with --progress-pattern",
	Notice: "set a flag in a SIGTERM handler; at the next step, let all ranks save and exit",
}

func findRemedy(f frameworks.Remedies, q question) string {
	switch q {
	case saves:
		return cmp.Or(f.Save, plainLoop.Save) + "; if the program does save, name the directory with --checkpoint-dir"
	case resume:
		return cmp.Or(f.Load, plainLoop.Load)
	case notice:
		return cmp.Or(f.Notice, plainLoop.Notice)
	default:
		return cmp.Or(f.Log, plainLoop.Log)
	}
}

// findFramework returns the remedies of the job's framework. It goes by the layout of the job's checkpoints. Without any, it goes by the commands that run.
func (e *evidence) findFramework() frameworks.Remedies {
	for _, c := range slices.Backward(e.ledger) {
		if remedies := frameworks.OfFormat(c.Format).Remedies; remedies != (frameworks.Remedies{}) {
			return remedies
		}
	}
	if len(e.ledger) > 0 {
		return plainLoop
	}
	for _, f := range frameworks.All {
		for step := range records.WithoutServices(e.view, e.view.LiveSteps(e.job.Id, e.job.Status.Attempt)) {
			if f.Word != "" && slices.ContainsFunc(step.Spec.GetArgs(), func(arg string) bool { return strings.Contains(arg, f.Word) }) {
				return f.Remedies
			}
		}
	}
	return plainLoop
}
