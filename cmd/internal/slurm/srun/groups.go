package srun

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/job/launch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/request"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// endPoll is how long one question about the end of a group's step waits.
	endPoll = 20 * time.Second
	// signalBacklog bounds the signals that a group has not handled yet. Further ones are dropped, as the kernel does.
	signalBacklog = 8
	// releasePoll is the longest pause between two questions whether a held group may start again.
	releasePoll = 10 * time.Second
	// lastGroupsPatience is enough for a group to restart if it has nodes.
	lastGroupsPatience = time.Minute
)

// groupSet runs a program on the replica groups of a job. Each group has a step of its own, and gets a new one when a node of it fails.
type groupSet struct {
	run     *run
	cluster session.Cluster
	// spec is the step of one group.
	spec  *apiv1.StepSpec
	count uint32
	// resumesAlone is set under --auto-resume: a group that cannot run leaves the others running.
	resumesAlone bool

	// stopped is closed when no group is to run any more.
	stopped chan struct{}
	stop    func()
	// signalled is closed when srun has been told to end. Each group's step then gets the signal.
	signalled chan struct{}

	mu sync.Mutex
	// causeCode is the exit code of the group that has stopped the others.
	causeCode int
	// withStep counts the groups that have a step, held those that wait for a release, and completed those whose program has succeeded.
	withStep, held, completed int
	giveUp                    *time.Timer
	// listeners get the signals that srun hears, by group.
	listeners map[uint32]chan os.Signal
}

// spansGroups reports whether srun is to start replica groups: it is called by the script of a job that has them, for all of its nodes.
func (r *run) spansGroups(spec *apiv1.StepSpec) bool {
	return r.s.Get("MUSTER_GROUP_SIZE") != "" && spec.Role == nil && r.spans(spec, count(r.s.Get("SLURM_JOB_NUM_NODES")))
}

// spans reports whether the job's script asks for a step on all of so many nodes, and does not insist on a single one.
func (r *run) spans(spec *apiv1.StepSpec, nodes int) bool {
	ask := spec.GetResources()
	isInScript := r.s.Get("SLURM_STEP_ID") == "" && r.attempt != 0
	choosesNodes := len(ask.GetNodeList())+len(ask.GetExclude())+len(ask.GetTaskNodes()) > 0 || ask.GetRelative() > 0
	hasAllNodes := int(ask.GetNodesMin()) == nodes && !choosesNodes
	return isInScript && hasAllNodes && len(r.parts) == 0 && r.terminal == nil && !r.options.Has("no-replace")
}

// runGroups returns srun's exit code: that of the group that has stopped the others, or else the highest.
func (r *run) runGroups(ctx context.Context, cluster session.Cluster, spec *apiv1.StepSpec) int {
	set, err := r.newGroupSet(ctx, cluster, spec)
	if err != nil {
		submit.Explain(r.s, fmt.Sprintf("Unable to create step for job %d", r.job), err)
		return request.ErrorCode(r.s)
	}
	codes := make([]int, set.count)
	var groups sync.WaitGroup
	for index := range set.count {
		signals := set.listen(index)
		groups.Go(func() { codes[index] = set.keepRunning(ctx, index, signals) })
	}
	set.forwardSignalsDuring(groups.Wait)
	r.runProgram(ctx, "epilog", r.epilog, &apiv1.Step{JobId: r.job})
	if set.resumesAlone && set.completed > 0 { // The replicas that are left have finished the training.
		return set.causeCode
	}
	return cmp.Or(set.causeCode, slices.Max(codes))
}

func (r *run) newGroupSet(ctx context.Context, cluster session.Cluster, whole *apiv1.StepSpec) (*groupSet, error) {
	answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.job})
	if err != nil {
		return nil, err
	}
	known, err := cluster.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return nil, err
	}
	spec, settings := answer.GetJob().GetSpec(), known.GetEffectiveSettings()
	size := max(1, spec.GetRecovery().GetGroupSize())
	set := r.newEmptySet(cluster, whole)
	set.count, set.resumesAlone = max(1, answer.GetJob().GetStatus().GetNumNodes()/size), policy.Acts(spec, policy.Crash)
	if err := set.divideStep(size); err != nil {
		return nil, err
	}
	if set.resumesAlone && !r.options.Has("kill-on-bad-exit") { // The rest of a crashed group would wait for its collective's timeout.
		set.spec.TaskOptions = cmp.Or(set.spec.TaskOptions, &apiv1.TaskOptions{})
		set.spec.TaskOptions.KillOnBadExit = true
	}
	if set.count > 1 && !whole.GetTaskOptions().GetNoRendezvousEnvironment() && !settings.GetNoRendezvousEnvironment() &&
		!answer.GetJob().GetSpec().GetTaskOptions().GetNoRendezvousEnvironment() {
		r.dropMasterAddress()
	}
	return set, nil
}

func (r *run) newEmptySet(cluster session.Cluster, whole *apiv1.StepSpec) *groupSet {
	set := &groupSet{
		run: r, cluster: cluster, spec: proto.CloneOf(whole),
		stopped: make(chan struct{}), signalled: make(chan struct{}), listeners: map[uint32]chan os.Signal{},
	}
	set.stop = sync.OnceFunc(func() { close(set.stopped) })
	return set
}

// divideStep makes the step for all nodes that of one group with so many.
func (g *groupSet) divideStep(size uint32) error {
	ask := g.spec.Resources
	asked := max(1, ask.NodesMin/size) // The job may have shrunk since.
	if ask.Ntasks%asked != 0 || ask.GpusTotal%asked != 0 || g.run.multiProg != "" {
		return fmt.Errorf("the job's %d groups must have the same tasks and GPUs; ask for a multiple of that number, or run one step with --no-replace", asked)
	}
	ask.NodesMin, ask.NodesMax, ask.Ntasks, ask.GpusTotal = size, size, ask.Ntasks/asked, ask.GpusTotal/asked
	g.spec.OpenAppend, g.spec.OpenTruncate, g.spec.NoKill = true, false, false // No group may truncate the output of another.
	g.run.spec.OpenAppend = true
	return nil
}

// dropMasterAddress keeps all groups from meeting at the one address that the script has set.
func (r *run) dropMasterAddress() {
	variables := bytes.SplitAfter(r.env, []byte{0})
	kept := slices.DeleteFunc(slices.Clone(variables), func(v []byte) bool { return bytes.HasPrefix(v, []byte("MASTER_ADDR=")) })
	if len(kept) < len(variables) {
		r.s.Line("warning: MASTER_ADDR is ignored, because each replica group gets the address of its own first node; do not set it in the script")
		r.env = bytes.Join(kept, nil)
	}
}

// listen returns the signals for a group.
func (g *groupSet) listen(index uint32) <-chan os.Signal {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.listeners[index] = make(chan os.Signal, signalBacklog)
	return g.listeners[index]
}

func (g *groupSet) forwardSignalsDuring(wait func()) {
	done := make(chan struct{})
	var forwarder sync.WaitGroup
	forwarder.Go(func() { g.forwardSignals(done) })
	wait()
	close(done)
	forwarder.Wait()
}

func (g *groupSet) forwardSignals(done <-chan struct{}) {
	noteEnd := sync.OnceFunc(func() { close(g.signalled) })
	for {
		select {
		case <-done:
			return
		case heard := <-g.run.heard:
			if ends(heard) {
				noteEnd()
			}
			g.mu.Lock()
			for _, group := range g.listeners {
				select {
				case group <- heard:
				default:
				}
			}
			g.mu.Unlock()
		}
	}
}

// keepRunning runs one group until its program has ended for good, and returns the exit code.
func (g *groupSet) keepRunning(ctx context.Context, index uint32, signals <-chan os.Signal) int {
	for restarts := uint32(0); ; restarts++ {
		if restarts > 0 && !g.pause(0) {
			return 1
		}
		step, code := g.runOnce(ctx, &apiv1.StepGroup{Index: index, Restarts: restarts}, signals)
		hasCompleted := step.GetState() == apiv1.StepState_STEP_STATE_COMPLETED
		isLost := step.GetState() == apiv1.StepState_STEP_STATE_NODE_FAIL
		hasFailed := step.GetState() == apiv1.StepState_STEP_STATE_FAILED || step.GetState() == apiv1.StepState_STEP_STATE_OUT_OF_MEMORY
		switch {
		case wake.IsClosed(g.stopped) || wake.IsClosed(g.signalled) || hasCompleted:
			return code
		case !isLost && !hasFailed && g.wasReleased(ctx, index):
			return 0
		case !isLost && !hasFailed:
			return g.stopAll(max(1, code))
		}
		// A step that ends with its attempt gets no diagnosis of its own.
		verdict := cmp.Or(step.Diagnosis, &apiv1.Diagnosis{ActionMessage: step.EndSentence})
		switch {
		case verdict.Action == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE:
			g.run.s.Line("group %d restarts: %s", index, verdict.CauseMessage)
			g.pause(time.Duration(verdict.DelayS) * time.Second)
			continue
		case verdict.Action == apiv1.RecoveryAction_RECOVERY_ACTION_HOLD && g.resumesAlone:
			g.run.s.Line("warning: group %d stays down while the others run: %s; the last failure: %s", index, verdict.ActionMessage, verdict.CauseMessage)
			if g.awaitRelease(ctx, index) {
				continue
			}
			return max(1, code)
		case verdict.Remedy == apiv1.Diagnosis_REMEDY_END_ALL_GROUPS || isLost:
			g.run.s.Line("error: group %d has failed: %s; ending all groups", index, verdict.ActionMessage)
		case !g.spec.GetTaskOptions().GetKillOnBadExit():
			return code
		default:
			g.run.s.Line("error: group %d has failed; ending all groups (--kill-on-bad-exit)", index)
		}
		return g.stopAll(max(1, code))
	}
}

// pause returns false if the groups have been told to end, before or during it.
func (g *groupSet) pause(d time.Duration) bool {
	select {
	case <-g.stopped:
	case <-g.signalled:
	case <-time.After(d):
	}
	return !wake.IsClosed(g.stopped) && !wake.IsClosed(g.signalled)
}

// awaitRelease waits until the job has been released. It returns false if every group is held or has completed before that.
func (g *groupSet) awaitRelease(ctx context.Context, index uint32) bool {
	g.countHeld(1)
	defer g.countHeld(-1)
	isThisGroup := func(s *apiv1.StoppedGroup) bool { return s.Index == index }
	poll := wake.NewBackoff(time.Second, releasePoll)
	for g.pause(poll.NextBackOff()) {
		answer, _ := g.cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: g.run.job}) // After an error it asks again.
		if attempts := answer.GetAttempts(); len(attempts) > 0 && !slices.ContainsFunc(attempts[len(attempts)-1].StoppedGroups, isThisGroup) {
			return true
		}
	}
	return false
}

func (g *groupSet) countHeld(change int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.held += change; g.held+g.completed == int(g.count) {
		g.stop()
	}
}

// countSteps notes that a group has got its step (1) or lost it (-1). Under --auto-resume, groups that still wait for nodes are given
// up soon after the last of the others has completed.
func (g *groupSet) countSteps(change int, hasCompleted bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.withStep += change; hasCompleted {
		g.completed++
	}
	if g.giveUp != nil {
		g.giveUp.Stop()
	}
	if g.held+g.completed == int(g.count) {
		g.stop()
	} else if g.resumesAlone && g.withStep == 0 && g.completed > 0 {
		g.giveUp = time.AfterFunc(lastGroupsPatience, func() {
			g.run.s.Line("warning: the other groups have completed; not waiting for nodes for the rest")
			g.stop()
		})
	}
}

// runOnce creates a group's step and follows it to its end. The step is nil if there was none, or if its end is unknown.
func (g *groupSet) runOnce(ctx context.Context, group *apiv1.StepGroup, signals <-chan os.Signal) (step *apiv1.Step, code int) {
	r, spec := g.newRun(group, signals)
	answer, code := r.create(ctx, g.cluster, spec)
	if answer == nil {
		return nil, code
	}
	g.countSteps(1, false)
	defer func() { g.countSteps(-1, step.GetState() == apiv1.StepState_STEP_STATE_COMPLETED) }()
	outcome, err := r.follow(ctx, g.cluster, answer, false)
	if err != nil {
		return nil, r.lost(err)
	}
	if outcome.ExitCode == 0 && outcome.Step.GetState() != apiv1.StepState_STEP_STATE_NODE_FAIL {
		return &apiv1.Step{State: apiv1.StepState_STEP_STATE_COMPLETED}, 0 // That needs no controller.
	}
	return g.awaitEnd(ctx, answer.GetStep()), outcome.ExitCode
}

// newRun returns what creates and follows one step of a group.
func (g *groupSet) newRun(group *apiv1.StepGroup, signals <-chan os.Signal) (*run, *apiv1.StepSpec) {
	parent, spec := g.run, proto.CloneOf(g.spec)
	spec.Group = group
	tasks := spec.Resources.Ntasks
	r := &run{
		s: parent.s, table: parent.table, options: parent.options, spec: parent.spec, env: parent.env, streams: parent.streams, heard: signals,
		wait: parent.wait, job: parent.job, attempt: parent.attempt,
		group: &groupRun{stopped: g.stopped, ranks: launch.Group{FirstRank: group.Index * tasks, AllTasks: max(g.count, group.Index+1) * tasks}},
	}
	if group.Restarts == 0 {
		r.immediate = parent.immediate
	}
	return r, spec
}

// awaitEnd returns a step's final record. Only the controllers know why its tasks have failed, and what follows.
func (g *groupSet) awaitEnd(ctx context.Context, step *apiv1.Step) *apiv1.Step {
	question := &apiv1.GetStepRequest{JobId: step.JobId, Attempt: step.Attempt, StepId: step.Id, WaitEndMs: uint32(endPoll.Milliseconds())}
	for !wake.IsClosed(g.signalled) && !wake.IsClosed(g.stopped) {
		answer, err := g.cluster.Jobs().GetStep(ctx, question)
		switch {
		case answer.GetStep().GetState() > apiv1.StepState_STEP_STATE_RUNNING && answer.Step.Diagnosis.GetDeadline() == nil:
			return answer.GetStep()
		case over[errdetail.Reason(err)] || ctx.Err() != nil:
			return nil
		case err != nil:
			time.Sleep(outagePause)
		}
	}
	return nil
}

// wasReleased reports whether the job has shrunk so that it no longer has a group.
func (g *groupSet) wasReleased(ctx context.Context, index uint32) bool {
	answer, err := g.cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: g.run.job})
	return err == nil && answer.GetJob().GetStatus().GetNumNodes() <= index*g.spec.Resources.NodesMin
}

func (g *groupSet) stopAll(code int) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.causeCode = cmp.Or(g.causeCode, code)
	g.stop()
	return code
}

// groupRun is what the run of one group's step knows of the others.
type groupRun struct {
	stopped <-chan struct{}
	ranks   launch.Group
}

// stopSignal returns a channel that is closed when the step is to end with the other groups; nil for a step that is no group's.
func (g *groupRun) stopSignal() <-chan struct{} {
	if g == nil {
		return nil
	}
	return g.stopped
}
