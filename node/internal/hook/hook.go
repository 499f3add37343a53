package hook

import (
	"context"
	"fmt"

	"github.com/muster-hpc/muster/node/environ"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Hook is what one feature does at each event. A nil function ignores its event.
//
// A function that is called with Agent.mu held must not block, nor use a callback that takes that lock. The others
// may block until their context ends, which it does with the agent. A restarted agent does not repeat past events,
// so any event may be the first that a hook sees of an attempt.
type Hook struct {
	// Ordered is called after each round of reconciliation, for every attempt that is to prepare or to run.
	// Agent.mu is held.
	Ordered func(context.Context, Attempt)
	// StepPrepared is called when a step has its supervisor. The tasks start after it returns. Agent.mu is not held.
	StepPrepared func(context.Context, *nodev1.StepRecord)
	// StepEnded is called when a step has ended, or has failed to prepare. Agent.mu is held.
	StepEnded func(Step)
	// BeforeStepReport follows StepEnded, unless an earlier agent has reported that end. What it reports reaches the
	// controllers before the end does. Agent.mu is not held.
	BeforeStepReport func(context.Context, Step)
	// Ending is called at least once when the agent begins to end an attempt. No Ordered follows. Agent.mu is held.
	Ending func(Attempt)
	// BeforeCleanup is called when all steps have ended, while the attempt's cgroups and private directories still
	// exist. Agent.mu is not held.
	BeforeCleanup func(context.Context, Attempt)
	// AfterCleanup is called when those have been removed, before the epilog and the confirmation of the cleanup.
	// The site's checks may run meanwhile. Agent.mu is not held.
	AfterCleanup func(context.Context, Attempt)
	// Forgotten is called each time that the confirmation has been put into the journal. Agent.mu is held.
	Forgotten func(Attempt)
}

// Attempt describes an attempt at the time of an event.
type Attempt struct {
	// Name is the result of Name for Job and Fence.
	Name  string
	Job   uint32
	Fence *apiv1.Fence
	// Order is the current order in Ordered, and the one with which a step was prepared in the events of that step.
	// From Ending on it may be an earlier one, or nil.
	Order *nodev1.DesiredAttempt
	// Settings are the cluster's; nil until the controllers have answered.
	Settings *apiv1.Settings
	// IsStarted is set if tasks may have been executed.
	IsStarted bool
	// HasStorage is set once the job's directories have been found on this node.
	HasStorage bool
	// Progress is what the attempt's record remembers of its progress.
	Progress *nodev1.ProgressRecord
	// Steps are the ordered steps that prepare or run here. They are set in Ordered, and valid only during that call.
	Steps []*nodev1.StepRecord
	// Running are those of Steps whose tasks have been executed, and have not been told to end.
	Running []*nodev1.StepRecord
	// Incarnation is that of the cluster which gave the order. It is set in Ordered.
	Incarnation uint64
}

// Step describes a step that has ended.
type Step struct {
	Attempt Attempt
	ID      uint32
	Record  *nodev1.StepRecord
	// HasFailed is set if a task on this node ended with an error or by a signal.
	HasFailed bool
	// WrittenBytes counts the write calls of its tasks on this node; 0 if unknown.
	WrittenBytes uint64
	// IsJudged reports whether the controllers will judge this end by what the attempt has trained and saved.
	// All hooks get the same answer. It takes Agent.mu.
	IsJudged func() bool
}

// IsScript reports whether the step is the job's batch script.
func (s Step) IsScript() bool { return s.ID == environ.BatchStep }

// Name tells one placement of an attempt from all others. Files in the agent's directory have this name.
func Name(job uint32, fence *apiv1.Fence) string {
	return fmt.Sprintf("%d.%d.%d.%d", job, fence.GetAttempt(), fence.GetPlacement(), fence.GetIncarnation())
}
