package sacct

import (
	"cmp"
	"context"
	"slices"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// readNodeNames adds to q.hosts the nodes on which earlier attempts of the jobs were.
func (q *query) readNodeNames(ctx context.Context, cluster session.Cluster, details []*apiv1.GetJobResponse) error {
	for _, detail := range details {
		if len(detail.GetAttempts()) == 0 {
			continue
		}
		if q.hosts == nil {
			answer, err := cluster.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
			if err != nil {
				return err
			}
			q.hosts = make(map[uint32]string, len(answer.GetNodes()))
			for _, n := range answer.GetNodes() {
				q.hosts[n.GetNumber()] = n.GetSpec().GetName()
			}
		}
		for _, step := range detail.GetSteps() {
			if err := addRemovedNodes(ctx, cluster, step, q.hosts); err != nil {
				return err
			}
		}
	}
	return nil
}

// addRemovedNodes adds the names of a step's nodes that are in no listing any more. The controllers still name them for the step.
func addRemovedNodes(ctx context.Context, cluster session.Cluster, step *apiv1.Step, names map[uint32]string) error {
	var numbers []uint32
	for _, group := range step.GetPlacement().GetGroups() {
		numbers = append(numbers, group.GetNodes()...)
	}
	if !slices.ContainsFunc(numbers, func(number uint32) bool { return names[number] == "" }) {
		return nil
	}
	answer, err := cluster.Jobs().GetStep(ctx, &apiv1.GetStepRequest{JobId: step.GetJobId(), StepId: step.GetId(), Attempt: step.GetAttempt()})
	if connect.CodeOf(err) == connect.CodeNotFound { // The job has expired meanwhile.
		return nil
	}
	if err != nil || len(answer.GetShares()) != len(numbers) {
		return err
	}
	for i, share := range answer.GetShares() {
		names[numbers[i]] = share.GetNode()
	}
	return nil
}

// past is the job as it was with an earlier attempt: its own nodes and devices, and the state in which that left it.
func past(job *apiv1.Job, at *apiv1.Attempt, names map[uint32]string) *apiv1.Job {
	status := proto.CloneOf(job.GetStatus())
	status.State, status.Reason, status.Sentence, status.Completing = apiv1.JobState_JOB_STATE_CANCELLED, 0, at.GetEndSentence(), false
	if state, ok := pastStates[at.GetFailure()]; ok {
		status.State = state
	}
	if status.State == apiv1.JobState_JOB_STATE_NODE_FAIL {
		status.Reason = apiv1.WaitReason_WAIT_REASON_NODE_DOWN
	}
	status.Attempt, status.StartTime, status.EndTime = at.GetNumber(), at.GetStartTime(), at.GetEndTime()
	status.Suspension = at.GetSuspension()
	status.TimeLimitS = cmp.Or(at.GetTimeLimitS(), status.TimeLimitS) // A cap holds for one attempt.
	if groups := at.GetPlacement().GetGroups(); len(groups) > 0 {
		var hosts []string
		status.NumNodes, status.NumCpus, status.NumGpus, status.NumTasks, status.MemoryMb = 0, 0, 0, 0, 0
		for _, g := range groups {
			n := uint32(len(g.GetNodes()))
			status.NumNodes += n
			status.NumCpus += n * uint32(notation.Mask(g.GetCpuMask()).Count())
			status.NumGpus += n * uint32(notation.Mask(g.GetGpuMask()).Count())
			status.NumTasks += n * g.GetTasks()
			status.MemoryMb += uint64(n) * g.GetMemoryMb()
			for _, number := range g.GetNodes() {
				hosts = append(hosts, cmp.Or(names[number], "removed"))
			}
		}
		status.NodeList = notation.Fold(hosts)
	}
	return &apiv1.Job{Id: job.GetId(), Revision: job.GetRevision(), Spec: job.GetSpec(), Owner: job.GetOwner(), Status: status}
}

// pastExit is the exit code and signal of an earlier attempt that ended by its own failure: those of its script, or of its
// first step if it has none. Other attempts were stopped from outside, and show 0:0 as in Slurm.
func pastExit(at *apiv1.Attempt, steps []*apiv1.Step) (code, signal uint32) {
	if at.GetFailure() != apiv1.FailureClass_FAILURE_CLASS_USER_CODE && at.GetFailure() != apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY {
		return 0, 0
	}
	for _, id := range []uint32{record.BatchStep, 0} {
		for _, step := range steps {
			if step.GetAttempt() == at.GetNumber() && step.GetId() == id {
				return highestExit(step)
			}
		}
	}
	return 0, 0
}

// highestExit returns the highest exit code and the highest signal of a step's tasks.
func highestExit(step *apiv1.Step) (code, signal uint32) {
	for _, e := range step.GetExits() {
		code, signal = max(code, e.GetCode()), max(signal, e.GetSignal())
	}
	return code, signal
}

// pastStates are the states that jobs have after attempts that failed. After others, an outage of the controllers included, they were requeued.
var pastStates = map[apiv1.FailureClass]apiv1.JobState{
	apiv1.FailureClass_FAILURE_CLASS_HARDWARE:      apiv1.JobState_JOB_STATE_NODE_FAIL,
	apiv1.FailureClass_FAILURE_CLASS_LAUNCH:        apiv1.JobState_JOB_STATE_BOOT_FAIL,
	apiv1.FailureClass_FAILURE_CLASS_PREEMPTION:    apiv1.JobState_JOB_STATE_PREEMPTED,
	apiv1.FailureClass_FAILURE_CLASS_USER_CODE:     apiv1.JobState_JOB_STATE_FAILED,
	apiv1.FailureClass_FAILURE_CLASS_HANG:          apiv1.JobState_JOB_STATE_FAILED,
	apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY: apiv1.JobState_JOB_STATE_OUT_OF_MEMORY,
	apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT:    apiv1.JobState_JOB_STATE_TIMEOUT,
	apiv1.FailureClass_FAILURE_CLASS_CANCELLED:     apiv1.JobState_JOB_STATE_CANCELLED,
}
