package reconcile

import (
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Phase is how far a step is on the node.
type Phase uint8

// The phases of a step.
const (
	// PhasePreparing: its directory is made, its supervisor launched.
	PhasePreparing Phase = iota + 1
	// PhasePrepared: its supervisor waits for the start.
	PhasePrepared
	// PhaseStarting: the start was handed to the supervisor.
	PhaseStarting
	// PhaseRunning: its tasks were executed.
	PhaseRunning
	// PhaseEnded: nothing of it is left, and its result is known.
	PhaseEnded
	// PhaseFailed: it could not be prepared; nothing was executed.
	PhaseFailed
)

// IsOver reports whether nothing of the step can run any more.
func (p Phase) IsOver() bool { return p == PhaseEnded || p == PhaseFailed }

// LocalStep is a step as it is on the node.
type LocalStep struct {
	// ID of the step.
	ID uint32
	// Phase it is in.
	Phase Phase
	// Ending: its end was ordered.
	Ending bool
	// Reported: its end or failure is in the journal, or was.
	Reported bool
	// Repeat: that report was acknowledged long enough ago to be sent once more if the controllers still wait for it.
	Repeat bool
	// SignalsDelivered is the ordinal of the last signal that reached it, or that was ordered before it existed.
	SignalsDelivered uint32
	// LimitS is the attempt's time limit in seconds that its supervisor enforces.
	LimitS uint32
	// OwnLimitS is the step's own time limit in seconds that its supervisor enforces.
	OwnLimitS uint32
	// Suspend: its processes were ordered to stand still. Suspended: they do.
	Suspend, Suspended bool
}

// LocalAttempt is an attempt as it is on the node.
type LocalAttempt struct {
	// Job it belongs to.
	Job uint32
	// Fence under which it came here.
	Fence *apiv1.Fence
	// Started: an order to start it was seen.
	Started bool
	// Reaping: what is left of it is being looked for.
	Reaping bool
	// Reaped: nothing is left, and the report is in the journal, or was.
	Reaped bool
	// Repeat: that report was acknowledged long enough ago to be sent once more if the controllers still wait for it.
	Repeat bool
	// BeforeRollback: it is of an earlier incarnation than the orders, so the controllers may have lost its reports.
	BeforeRollback bool
	// Steps of it, in any order.
	Steps []LocalStep
}

// Local is everything that Reconcile needs to know of the node.
type Local struct {
	// Node is the node's number.
	Node uint32
	// Leased: the lease is valid.
	Leased bool
	// Lapsed: it had one, which is over. The orders may be old then, and preparing empties files that another node writes by now.
	Lapsed bool
	// Told: the orders are what a controller said since the node joined, and not merely none.
	Told bool
	// Keeper is set in a lease keeper: new attempts and steps wait for the agent.
	Keeper bool
	// Now is the node's clock.
	Now time.Time
	// Attempts on the node, in any order.
	Attempts []LocalAttempt
}

// ActionKind says what is to be done.
type ActionKind uint8

// The kinds of actions.
const (
	// ActionAdmit: remember an attempt that is new here.
	ActionAdmit ActionKind = iota + 1
	// ActionBegin: remember that the attempt was started.
	ActionBegin
	// ActionPrepare: prepare a step.
	ActionPrepare
	// ActionStart: start a prepared step.
	ActionStart
	// ActionEnd: end a step.
	ActionEnd
	// ActionSignal: deliver a signal to a step.
	ActionSignal
	// ActionLimit: tell a step's supervisor another time limit.
	ActionLimit
	// ActionReap: make sure that nothing of the attempt is left, then report it.
	ActionReap
	// ActionReportReaped: report once more that nothing is left.
	ActionReportReaped
	// ActionReportEnded: report the end of a step once more.
	ActionReportEnded
	// ActionReportMissing: report the end of a step of which the node knows nothing, and which therefore never starts.
	ActionReportMissing
	// ActionSuspend: stop a step's processes.
	ActionSuspend
	// ActionResume: let them go on.
	ActionResume
)

// Action is one thing to do.
type Action struct {
	// Kind of the action.
	Kind ActionKind
	// Job and Fence of the attempt.
	Job   uint32
	Fence *apiv1.Fence
	// Step id, for actions on steps.
	Step uint32
	// Order is what the controllers want of the attempt; nil where an attempt ends because a later one takes its place.
	Order *nodev1.DesiredAttempt
	// StepOrder is what they want of the step; nil for actions that end steps with their attempt.
	StepOrder *nodev1.DesiredStep
	// Signal to deliver.
	Signal *apiv1.SignalOrder
	// GraceS is the number of seconds between TERM and KILL.
	GraceS uint32
	// Sentence says why it ends.
	Sentence string
}
