package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/internal/runner"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Output is where one stream of a task goes.
type Output struct {
	// Path of the file, absolute.
	Path string
	// Spool: the file is in the step's directory, and not one that the user named.
	Spool bool
}

// TaskOutput is where the streams of one task go.
type TaskOutput struct {
	// Rank of the task in the step.
	Rank uint32
	// Stdout and Stderr of it; the same path means that both go to one file.
	Stdout, Stderr Output
}

// StepView is what readers of output need to know of a step.
type StepView struct {
	// Attempt it belongs to.
	Attempt uint32
	// Owner of the job.
	Owner *apiv1.JobOwner
	// Tasks of this node in the order of their local ids.
	Tasks []TaskOutput
	// Started: its tasks were executed.
	Started bool
	// Over: no process of it is left, so that its output is complete.
	Over bool
	// Untold: a fault of the cluster may have ended it, and the controllers do not know yet. Whoever reads its output must not learn of the end before
	// them: a script would take it for an error of its own program, and end the job.
	Untold bool
	// Exits of this node's tasks, once it is over.
	Exits []*apiv1.TaskExit
	// Ended are the ends of single tasks that are known while the step is not over.
	Ended []*apiv1.TaskExit
}

// ErrNoStep means that the node knows no such step.
var ErrNoStep = errors.New("the node knows no such step")

// ErrStepOver means that the step has ended.
var ErrStepOver = errors.New("the step has ended")

// Step returns a step as it is now; attempt 0 means the latest on this node that has it. false if there is none.
func (a *Agent) Step(job, attempt, step uint32) (StepView, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.attempts.find(job, attempt, step)
	if s == nil {
		return StepView{}, false
	}
	s.wasRead = true
	a.handover.KeepAlive()
	view := StepView{
		Attempt: s.key.Attempt, Owner: s.record.GetOrder().GetJob().GetOwner(),
		Started: s.startNS != 0, Over: s.phase.IsOver(),
	}
	for _, f := range s.record.GetFiles() {
		t := TaskOutput{
			Rank:   f.GetRank(),
			Stdout: Output{filepath.Join(s.dir, run.OutFile(f.GetRank())), true},
			Stderr: Output{filepath.Join(s.dir, run.ErrFile(f.GetRank())), true},
		}
		if f.GetStdoutPath() != "" {
			t.Stdout = Output{f.GetStdoutPath(), false}
		}
		if f.GetStderrPath() != "" {
			t.Stderr = Output{f.GetStderrPath(), false}
		}
		view.Tasks = append(view.Tasks, t)
	}
	if view.Over {
		view.Exits = s.outcome().Exits()
		selfFenced := s.final.GetDeadline() && (!s.reported || a.journal.IsWaiting(s.report))
		view.Untold = selfFenced || s.awaitsDiagnosis || a.journal.IsWaiting(s.faultLine)
	} else {
		view.Ended = s.taskEnds
	}
	return view, true
}

// Changed returns a channel that is closed when something on the node has changed since the call.
func (a *Agent) Changed() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.changed
}

// Input writes a piece to the stdin of a step's tasks here, once they run, and returns how much of the stream was
// taken. It waits while their pipes are full. ErrNoStep, ErrStepOver, or the context's error.
func (a *Agent) Input(ctx context.Context, job, attempt, step uint32, offset uint64, data []byte, end bool) (taken uint64, err error) {
	if len(data) > 0 || end {
		a.noteInput(job, attempt, step, end)
	}
	isRunning := func(phase reconcile.Phase) bool { return phase == reconcile.PhaseRunning }
	err = a.callSupervisor(ctx, job, attempt, step, "write to the step's stdin", isRunning, func(handle *run.Handle) (err error) {
		taken, err = handle.Input(ctx, offset, data, end)
		return err
	})
	return taken, err
}

// ErrNoTerminal means that the step's supervisor knows no terminals: it is older than they are.
var ErrNoTerminal = errors.New("the step has no terminal")

// ResizeTerminal tells the size of the user's terminal to a step, once its supervisor is there. Without a terminal of its own the step is not
// concerned. ErrNoStep, ErrStepOver, ErrNoTerminal, or the context's error.
func (a *Agent) ResizeTerminal(ctx context.Context, job, attempt, step, rows, columns uint32) error {
	isPrepared := func(phase reconcile.Phase) bool { return phase != reconcile.PhasePreparing }
	err := a.callSupervisor(ctx, job, attempt, step, "resize the step's terminal", isPrepared, func(handle *run.Handle) error {
		return handle.Resize(ctx, rows, columns)
	})
	if runner.IsRefused(err) {
		return fmt.Errorf("%w: %w", ErrNoTerminal, err)
	}
	return err
}

// callSupervisor makes a call once the step is ready for it, and again whenever the connection ends before the answer.
func (a *Agent) callSupervisor(ctx context.Context, job, attempt, step uint32, what string, isReady func(reconcile.Phase) bool, call func(*run.Handle) error) error {
	for {
		a.mu.Lock()
		s := a.attempts.find(job, attempt, step)
		if s == nil {
			a.mu.Unlock()
			return ErrNoStep
		}
		handle, phase, changed := s.runner.Handle(), s.phase, a.changed
		a.mu.Unlock()
		if phase.IsOver() {
			return ErrStepOver
		}
		if handle != nil && isReady(phase) {
			if err := call(handle); !errors.Is(err, run.ErrClosed) {
				return err
			}
		}
		if !wake.SleepOrWake(ctx, retryPause, changed) { // also a new connection, which is no change
			return fmt.Errorf("%s: %w", what, ctx.Err())
		}
	}
}

// Status describes the agent.
func (a *Agent) Status() *nodev1.StatusResponse {
	a.mu.Lock()
	defer a.mu.Unlock()
	return &nodev1.StatusResponse{
		Node: a.cfg.Spec.GetName(), Actual: a.actual(), Controller: a.members.InUse(),
		LeaseLeftMs: uint64(a.lease.State().Remaining / time.Millisecond), Unacknowledged: uint64(a.journal.Count()), Instance: a.instance,
	}
}

// Settings returns the cluster's settings as last heard; nil before the node has joined.
func (a *Agent) Settings() *apiv1.Settings {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.control.settings
}

// Cluster returns the cluster's name, and the controllers' API addresses with the one in use first.
func (a *Agent) Cluster() (name string, controllers []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	controllers = a.members.Controllers()
	if remembered := a.members.Record().GetControllers(); a.control.joins == 0 && len(remembered) > 0 {
		// Nothing says yet that the configured addresses are those of this node's cluster.
		controllers = slices.DeleteFunc(controllers, func(address string) bool { return !slices.Contains(remembered, address) })
	}
	return a.control.cluster, controllers
}

// Ways returns the nodes that may relay calls to the controllers. Those that share a job with this node come first, because they are
// up and on the same networks.
func (a *Agent) Ways() []*nodev1.Peer {
	sharesJob := map[string]bool{}
	for _, order := range a.desired() {
		names, err := notation.Expand(order.GetNodeList())
		if err != nil {
			continue
		}
		for _, name := range names {
			sharesJob[name] = true
		}
	}
	return a.peerBook.Shuffled(sharesJob)
}
