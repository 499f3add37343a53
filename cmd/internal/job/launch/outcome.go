package launch

import (
	"context"
	"fmt"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// finished tells whether every node has told the exits of its tasks.
func (a *attachment) finished() bool {
	for _, reader := range a.nodes {
		if !reader.done {
			return false
		}
	}
	return len(a.nodes) > 0 || ended(a.step)
}

// settle ends the wait for agents that stay silent after the controllers knew the step's end; the step's record has
// what is known of their tasks. While any agent says something nobody counts as silent: of a thousand, one waits for its turn.
func (a *attachment) settle(ctx context.Context) {
	heard, isWriting := uint64(0), false
	for _, reader := range a.nodes {
		reader.contact.mu.Lock()
		heard += reader.contact.pieces
		isWriting = isWriting || reader.contact.writing && !reader.done
		reader.contact.mu.Unlock()
	}
	if heard != a.heard {
		a.heard = heard
		return
	}
	var awaited []string
	for _, reader := range a.nodes {
		if reader.done {
			continue
		}
		if reader.isRelayed.Load() {
			// One goroutine reads a whole branch, so the others wait while it writes.
			if !isWriting {
				a.bypassSilentRelays(ctx, reader)
			}
			continue
		}
		silence, patience := reader.countSilence(), a.patienceWith(reader)
		if silence < patience {
			if silence >= drainAfterEnd && !reader.announced {
				reader.announced = true
				awaited = append(awaited, reader.share.GetNode())
			}
			continue
		}
		reader.cancel()
		reader.done = true
		reader.exits = within(a.step.GetExits(), reader.ranks)
		a.printer.report(reader.share.GetNode(), reader.exits)
		if a.step.GetStartTime() == nil && len(reader.exits) == 0 {
			continue // its tasks were never executed: there is no output
		}
		a.cut = true
		cause := fmt.Sprintf("its agent has sent nothing for %g s since the step ended", patience.Seconds())
		reader.contact.mu.Lock()
		if reader.contact.err != nil {
			cause = fmt.Sprintf("cannot read from its agent: %v", reader.contact.err)
		}
		reader.contact.mu.Unlock()
		a.printer.message("error: %s: output of its tasks may be missing: %s", reader.share.GetNode(), cause)
	}
	if len(awaited) > 0 {
		notation.Sort(awaited)
		a.printer.message("step %d.%d has completed, but %s cannot be reached; waiting up to %g min for the remaining output",
			a.options.Job, a.options.Step, notation.Fold(awaited), drainUnreachable.Minutes())
	}
}

// bypassSilentRelays has the remaining nodes read directly if one stays silent, and gives them their full time again.
func (a *attachment) bypassSilentRelays(ctx context.Context, reader *nodeReader) {
	if a.reading.width == 0 || reader.countSilence() < min(a.patienceWith(reader), drainAfterEnd) {
		return
	}
	a.regroup(ctx, 0)
	for _, node := range a.order {
		node.silent = 0
	}
}

// patienceWith returns how long a node may be silent after the step's end. Giving up on a completed step would turn a network
// fault into an error of the job's script, so its launcher waits for the network to recover. If the node is lost meanwhile, the
// controllers end the job, and a launcher inside the job is told to leave.
func (a *attachment) patienceWith(reader *nodeReader) time.Duration {
	select {
	case <-a.options.Leaving:
		return drainLeaving
	default:
	}
	if a.options.Group != nil && a.step.GetState() == apiv1.StepState_STEP_STATE_NODE_FAIL { // The group's restart waits for this.
		return drainLeaving
	}
	completed := a.step.GetState() == apiv1.StepState_STEP_STATE_COMPLETED
	if a.options.Launcher && completed && !reader.wasRefused() {
		return drainUnreachable
	}
	return drainAfterEnd
}

// wasRefused reports whether the agent itself ended the last connection with an error, for example because the output is gone.
func (r *nodeReader) wasRefused() bool {
	r.contact.mu.Lock()
	defer r.contact.mu.Unlock()
	return r.contact.err != nil && errdetail.Of(r.contact.err) != nil
}

// countSilence counts one more look, and returns how long the agent has been silent.
func (r *nodeReader) countSilence() time.Duration {
	r.contact.mu.Lock()
	defer r.contact.mu.Unlock()
	if r.contact.writing || r.contact.pieces != r.heard {
		r.heard, r.silent = r.contact.pieces, 0
		return 0
	}
	r.silent++
	return time.Duration(r.silent) * drainLook
}

// explain says why the step ended if it did not end by itself.
func (a *attachment) explain(ctx context.Context) {
	forced, said := false, map[string]bool{"": true}
	for _, reader := range a.nodes {
		for _, exit := range reader.exits {
			if unprepared(exit) || !exit.GetEndedBySupervisor() { // by the printer, or on the task's stderr
				said[exit.GetLaunchError()] = true
			}
			forced = forced || exit.GetEndedBySupervisor()
		}
	}
	if forced && !ended(a.step) {
		ctx, cancel := context.WithTimeout(ctx, drainAfterEnd)
		defer cancel()
		if answer, err := a.cluster.Jobs().GetStep(ctx, a.question(drainAfterEnd)); err == nil {
			a.step = answer.GetStep()
		}
	}
	sentence := a.step.GetEndSentence()
	if isNew := !said[sentence] && !a.noticed[sentence] && !a.isOwnCancellation(sentence); isNew && a.step.GetState() != apiv1.StepState_STEP_STATE_COMPLETED {
		a.printer.message("error: step %d.%d: %s", a.options.Job, a.options.Step, sentence)
	}
}

// outcome sums up what is known.
func (a *attachment) outcome() Outcome {
	o := Outcome{Step: a.step, Cut: a.cut || a.inputCut.Load()}
	known := false
	for _, reader := range a.nodes {
		reader.contact.mu.Lock()
		o.Cut = o.Cut || reader.contact.missing
		reader.contact.mu.Unlock()
		o.Exits = append(o.Exits, reader.exits...)
		known = known || len(reader.exits) > 0
	}
	if !known {
		o.Exits = a.step.GetExits()
	}
	for _, exit := range o.Exits {
		o.ExitCode = max(o.ExitCode, ExitCode(exit))
	}
	if o.ExitCode == 0 && ended(a.step) && a.step.GetState() != apiv1.StepState_STEP_STATE_COMPLETED {
		o.ExitCode = 1
	}
	if o.Cut {
		o.ExitCode = max(o.ExitCode, 1)
	}
	return o
}

// ExitCode is the exit code of a shell for such an end: 128 plus the signal's number for a signal, 2 for a program
// that could not be executed, 1 for tasks that could not be prepared (a file that cannot be opened) or of which another process than the first was killed for memory.
func ExitCode(exit *apiv1.TaskExit) int {
	switch {
	case unprepared(exit):
		return 1
	case exit.GetSignal() != 0:
		return 128 + int(exit.GetSignal())
	case exit.GetLaunchError() != "" && exit.GetCode() == 0:
		return 2
	case exit.GetOutOfMemory() && exit.GetCode() == 0:
		return 1
	}
	return int(exit.GetCode())
}

// unprepared tells whether tasks failed before any could be executed. Their signal is not one that ended them: it is the number
// with which the node marks that (Slurm's 0:53), and only LaunchError says why.
func unprepared(exit *apiv1.TaskExit) bool {
	return exit.GetLaunchError() != "" && exit.GetSignal() == unpreparedSignal
}

// ended tells whether a step's record shows its end.
func ended(step *apiv1.Step) bool {
	switch step.GetState() {
	case apiv1.StepState_STEP_STATE_UNSPECIFIED, apiv1.StepState_STEP_STATE_PREPARING, apiv1.StepState_STEP_STATE_RUNNING:
		return false
	}
	return true
}
