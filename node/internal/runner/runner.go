package runner

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/lease/handover"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// Config is what all runners of an agent share.
type Config struct {
	Pool *run.Pool
	// Now is the boot-time clock.
	Now func() time.Duration
	// Handover has the deadline of the node's lease keeper, and says whether that has taken over.
	Handover *handover.Handover
	// DeadlineExtended is called with a later deadline of the node that a supervisor has obtained by itself.
	DeadlineExtended func(deadline time.Duration)
	// Fault is node.Config.Fault, but never nil.
	Fault func(point string)
	Log   *slog.Logger
}

// Step is what never changes of a step.
type Step struct {
	// Order is that of the step's record.
	Order *nodev1.DesiredAttempt
	Dir   string
	// IsAdopted is set if an earlier agent has prepared it.
	IsAdopted bool
}

// Owner has the step's phase, and decides whether it starts. Only the goroutine of Follow calls it.
type Owner interface {
	Phase() reconcile.Phase
	// Observe takes in each state of the supervisor, and reports whether it is the last.
	Observe(*supervisorv1.StepState) (isFinal bool)
	// TakeDue is called before each round of commands.
	TakeDue() Due
	// NoteStartFailed is called if Due.Start did not reach the supervisor.
	NoteStartFailed()
	// NoteSuspension is called when the result of Runner.Suspension has changed.
	NoteSuspension()
	// Finish puts the step's end into the journal; false if ctx ended before.
	Finish(context.Context, *supervisorv1.StepState) bool
	// Discard forgets a step of which nothing was executed.
	Discard()
}

// Due is the Owner's part of a round of commands.
type Due struct {
	// Start is nil unless the tasks are to be executed now.
	Start *supervisorv1.Start
	// Limit and Warnings are the step's timing. IsNewTiming is set if the supervisor has another.
	Limit       time.Duration
	Warnings    []*supervisorv1.Warning
	IsNewTiming bool
}

// Suspension is how far a step is suspended.
type Suspension struct {
	// IsWanted is set if its processes are to be stopped, and IsDone once they are.
	IsWanted, IsDone bool
	// Total is for how long they were stopped in suspensions that are over.
	Total time.Duration
}

// graceOrder is what a step's supervisor is to know of the attempt's notice.
type graceOrder struct {
	// notice is nil if none holds. isKnown is false until the controllers have spoken of the attempt to this agent.
	notice  *apiv1.Notice
	isKnown bool
	// isPending is set until the supervisor has heard of it.
	isPending bool
}

// Runner runs one step. Its methods are safe for concurrent use, and none but Follow blocks.
type Runner struct {
	cfg   *Config
	step  Step
	id    uint32
	owner Owner
	// label names the step in the log.
	label string
	// wake starts a round of commands.
	wake wake.Signal

	// The fields down to mu belong to the goroutine of Follow.

	// isRunning is set once the supervisor has said that the tasks were executed.
	isRunning bool
	// sentDeadline is the last deadline that the present connection has carried.
	sentDeadline time.Duration
	// hangMessage is set if the supervisor was killed because it did not answer.
	hangMessage string
	// lastMessage is the supervisor's, and loggedAt when it was logged.
	lastMessage    string
	loggedAt       time.Duration
	hasLoggedFence bool

	mu sync.Mutex
	// handle is nil while there is no connection.
	handle *run.Handle
	// deadline is when the step self-fences; 0 if never.
	deadline time.Duration
	// end is nil until it is ordered. isEndSent holds for the present connection.
	end       *supervisorv1.Terminate
	isEndSent bool
	// signals are not delivered yet.
	signals             []*apiv1.SignalOrder
	suspension          Suspension
	isSuspensionPending bool
	grace               graceOrder
	// timer fires when the step should be over and is not.
	timer *time.Timer
	// wasForced is set once the runner has decided to kill the supervisor.
	wasForced bool
	isStopped bool
}

// New returns the runner of a step. It starts nothing.
func New(cfg *Config, step Step, owner Owner) *Runner {
	id := workorder.StepID(step.Order)
	return &Runner{cfg: cfg, step: step, id: id, owner: owner, label: workorder.KeyOf(step.Order).Label(id), wake: wake.NewSignal()}
}

// Wake has the runner ask its Owner what is due.
func (r *Runner) Wake() { r.wake.Notify() }

// End has the step ended. A supervisor that has not done so by margin after the grace time is killed.
func (r *Runner) End(end *supervisorv1.Terminate, margin time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.end, r.isEndSent = end, false
	r.arm(time.Duration(end.GetGraceMs())*time.Millisecond+margin, r.forceEnd)
	r.Wake()
}

// MoveDeadline passes on the step's fencing deadline, which is on the boot-time clock.
func (r *Runner) MoveDeadline(deadline time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.deadline = deadline
	if r.end == nil { // Otherwise the timer of the end is running.
		r.armDeadline(deadline)
	}
	r.Wake()
}

// Signal has a signal delivered, before any end that is ordered later.
func (r *Runner) Signal(signal *apiv1.SignalOrder) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.signals = append(r.signals, signal)
	r.Wake()
}

// Suspend has the processes stopped, or continued.
func (r *Runner) Suspend(isWanted bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.suspension.IsWanted, r.suspension.IsDone, r.isSuspensionPending = isWanted, false, true
	r.Wake()
}

// SetNotice has the supervisor told when the attempt's notice changes; nil means that none holds.
func (r *Runner) SetNotice(n *apiv1.Notice) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.grace.isKnown && proto.Equal(r.grace.notice, n) {
		return
	}
	// An adopted supervisor may know of a notice that was withdrawn while no agent ran.
	r.grace = graceOrder{notice: n, isKnown: true, isPending: n != nil || r.grace.isKnown || r.step.IsAdopted}
	if r.grace.isPending {
		r.Wake()
	}
}

// Suspension returns how far the step is suspended.
func (r *Runner) Suspension() Suspension {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.suspension
}

// Handle returns the connection to the supervisor; nil while there is none.
func (r *Runner) Handle() *run.Handle {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.handle
}

// WasForced reports whether the supervisor was killed because the step was overdue. The answer is final after Stop.
func (r *Runner) WasForced() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.wasForced
}

// Stop ends the timers for good, when the step is over or the agent ends.
func (r *Runner) Stop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isStopped = true
	if r.timer != nil {
		r.timer.Stop()
	}
}
