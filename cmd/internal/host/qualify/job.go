package qualify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/host/doctor"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// pollInterval is below the first launch back-off, so that a job that cannot launch is cancelled before it tries again.
	pollInterval = 500 * time.Millisecond
	// queueTimeout bounds the wait for a node that is idle, but reserved for other jobs.
	queueTimeout = 30 * time.Second
	// jobMemoryMB has room for a container runtime or NVML.
	jobMemoryMB = 512
	plainPath   = "PATH=/usr/local/bin:/usr/bin:/bin"
	// prelude defines `own`, which runs one of the node's Muster programs. The agent appends their links to PATH.
	prelude = `own() {
	link=${PATH##*:}/srun program=$1; shift
	if [ -e "$link" ]; then link=$(readlink -f "$link"); PATH=${link%/*}:$PATH; fi
	"$program" "$@"
}
`
	seeNode  = "see `muster nodes show NODE` and the agent's log"
	whenIdle = "test the node when it is idle and in service; for a reserved node, give --reservation"
)

// errNotPlaced is no fault of the node.
var errNotPlaced = errors.New("the job did not get the node")

// testJob is a job on a node, or on a pair of nodes. Unless it is adjusted, it sleeps while steps test them.
type testJob struct {
	*run
	nodeName string
	node     *apiv1.Node
	// partner is the second node of a pair, and else nil.
	partner *apiv1.Node
	// variables replace the minimal environment, unless they are nil. adjust, which may be nil, changes the submission.
	variables []string
	adjust    func(*apiv1.JobSubmission)
	// mayHaveJob is also set if the outcome of the submission, and so jobID, is unknown.
	mayHaveJob bool
	jobID      uint32
}

func (t *testJob) nodeNames() []string {
	if t.partner == nil {
		return []string{t.nodeName}
	}
	return []string{t.nodeName, t.partner.Spec.Name}
}

// poll calls isDone until it returns true or an error.
func poll(ctx context.Context, isDone func() (bool, error)) error {
	for {
		if done, err := isDone(); done || err != nil {
			return err
		}
		if !wake.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

// readNode updates t.node, and returns why the node must not get the job; "" if it may.
func (t *testJob) readNode(ctx context.Context) (obstacle string, _ error) {
	list, err := t.api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: t.nodeNames()})
	if err != nil || len(list.Nodes) < len(t.nodeNames()) {
		return "the node was removed", err
	}
	for _, node := range list.Nodes {
		if node.Spec.Name == t.nodeName {
			t.node = node
		}
		obstacle = cmp.Or(obstacle, findObstacle(node, list.Silent, t.jobID))
	}
	return obstacle, nil
}

// findObstacle returns why a node is not free for a job; "" if it is.
func findObstacle(node *apiv1.Node, silent []*apiv1.SilentNode, job uint32) string {
	isSilent := slices.ContainsFunc(silent, func(s *apiv1.SilentNode) bool { return s.Node == node.Number })
	isOtherJob := func(owner uint64) bool { return uint32(owner>>32) != job }
	switch status := nodestatus.Of(node, isSilent); status {
	case queryv1.NodeStatus_NODE_STATUS_IDLE, queryv1.NodeStatus_NODE_STATUS_DEGRADED,
		queryv1.NodeStatus_NODE_STATUS_MIXED, queryv1.NodeStatus_NODE_STATUS_ALLOCATED:
		if slices.ContainsFunc(node.Owners, isOtherJob) {
			return "the node is busy"
		}
		return ""
	default:
		return "the node is " + strings.ReplaceAll(notation.EnumWord(status), "_", " ")
	}
}

// submit tries the node's partitions in turn.
func (t *testJob) submit(ctx context.Context) error {
	refusal := "it is in no selected partition that is up"
	for _, partition := range t.partitions[t.nodeName] {
		job := &apiv1.JobSubmission{Spec: t.jobSpec(partition), Environment: t.packEnvironment()}
		job.Script = fmt.Appendf(nil, "#!/bin/sh\nexec sleep %d\n", job.Spec.TimeLimitS)
		if t.adjust != nil {
			t.adjust(job)
		}
		t.mayHaveJob = true
		// An interrupted submission could be applied after its cancellation.
		answer, err := t.api.Jobs().SubmitJobs(context.WithoutCancel(ctx),
			&apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{job}})
		if err != nil {
			return err
		}
		if t.jobID = answer.Results[0].JobId; t.jobID != 0 {
			return nil
		}
		t.mayHaveJob, refusal = false, answer.Results[0].Refusal.GetSentence()
	}
	return fmt.Errorf("%w: %s", errNotPlaced, refusal)
}

func (t *testJob) jobName() string { return t.name + "-" + t.nodeName }

func (t *testJob) jobSpec(partition *apiv1.Partition) *apiv1.JobSpec {
	limitS := uint32(t.Timeout/time.Second) + 1
	spec := &apiv1.JobSpec{
		Name: t.jobName(), Partitions: []string{partition.Name}, Account: t.Account, Qos: t.QOS, Reservation: t.Reservation,
		// With a directory on shared storage, a missing mount would give the node a condition.
		WorkDir: "/", StdoutPath: "/dev/null",
		Resources:  &apiv1.ResourceRequest{NodeList: []string{t.nodeName}, MemoryPerNodeMb: jobMemoryMB},
		TimeLimitS: min(limitS, cmp.Or(partition.MaxTimeS, limitS)), KillGraceS: 1,
		Deadline: timestamppb.New(time.Now().Add(2*t.Timeout + cleanupTimeout)),
		Requeue:  true,
		Recovery: &apiv1.RecoveryPolicy{Rules: []*apiv1.RecoveryRule{
			// In place, the job keeps its resources and competes with no other job.
			{Failure: apiv1.FailureClass_FAILURE_CLASS_USER_CODE, Action: apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE, Tries: 1},
			{Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, Action: apiv1.RecoveryAction_RECOVERY_ACTION_FAIL},
			{Failure: apiv1.FailureClass_FAILURE_CLASS_PREEMPTION, Action: apiv1.RecoveryAction_RECOVERY_ACTION_FAIL},
		}},
	}
	if partition.ContainerImage != "" {
		spec.TaskOptions = &apiv1.TaskOptions{Container: &apiv1.Container{None: true}}
	}
	switch {
	case t.partner != nil:
		memoryMB := min(t.node.Spec.MemoryMb, t.partner.Spec.MemoryMb)
		spec.Resources = &apiv1.ResourceRequest{NodeList: t.nodeNames(), NodesMin: 2, Exclusive: true, MemoryPerNodeMb: memoryMB}
	case hasUsableGPU(t.node):
		spec.Resources.GpusPerNode = 1
	}
	return spec
}

// awaitAttempt waits until an attempt runs. It gives up at the first launch failure, because three would drain the node.
func (t *testJob) awaitAttempt(ctx context.Context, number uint32) error {
	giveUp := time.Now().Add(min(queueTimeout, t.Timeout/2))
	giveUpOnQuota := time.Now().Add(t.Timeout / 2) // The run's other jobs may be using the quota.
	return poll(ctx, func() (bool, error) {
		job, err := t.api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: t.jobID})
		if err != nil {
			return false, err
		}
		for _, attempt := range job.Attempts {
			switch {
			case attempt.Number != number:
			case len(attempt.Unprepared) > 0:
				return false, errors.New(attempt.Unprepared[0].Sentence)
			case attempt.EndTime != nil:
				return false, fmt.Errorf("the job ended: %s", attempt.EndSentence)
			default:
				return attempt.StartTime != nil, nil
			}
		}
		status := job.Job.Status
		reason := cmp.Or(status.Sentence, status.Reason.String())
		if status.State >= apiv1.JobState_JOB_STATE_COMPLETED || status.Held != 0 {
			return false, fmt.Errorf("the job ended or was held: %s", reason)
		}
		if number > 1 {
			return false, nil
		}
		if status.Reason == apiv1.WaitReason_WAIT_REASON_ASSOCIATION_LIMIT || status.Reason == apiv1.WaitReason_WAIT_REASON_QOS_LIMIT {
			giveUp = giveUpOnQuota
		}
		obstacle, err := t.readNode(ctx)
		if err == nil && (obstacle != "" || time.Now().After(giveUp)) {
			err = fmt.Errorf("%w: %s", errNotPlaced, cmp.Or(obstacle, reason))
		}
		return false, err
	})
}

// signalJob signals the batch script; 0 cancels the job.
func (t *testJob) signalJob(ctx context.Context, signal uint32) error {
	filter := &apiv1.JobFilter{JobIds: []uint32{t.jobID}}
	if t.jobID == 0 { // The answer to the submission was lost.
		filter = &apiv1.JobFilter{Names: []string{t.jobName()}}
	}
	// A refusal means that the job has ended, which the caller's wait finds out.
	_, err := t.api.Jobs().CancelJobs(ctx,
		&apiv1.CancelJobsRequest{RequestId: client.NewRequestID(), Filter: filter, Signal: signal, BatchOnly: signal != 0})
	return err
}

// endJob cancels the job, and waits until the node has confirmed the cleanup.
func (t *testJob) endJob(ctx context.Context) doctor.Report {
	if !t.mayHaveJob {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	err := t.signalJob(ctx, 0)
	if err == nil && t.jobID != 0 {
		err = poll(ctx, func() (bool, error) {
			job, err := t.api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: t.jobID})
			status := job.GetJob().GetStatus()
			return status.GetState() >= apiv1.JobState_JOB_STATE_COMPLETED && !status.GetCompleting(), err
		})
	}
	if err == nil {
		return nil
	}
	finding := fail("the job's end is not confirmed: "+err.Error(), "see `squeue`, and run `scancel --name "+t.name+"-NODE`")
	return doctor.Report{named("cleanup", finding, t.nodeName)}
}

func (t *testJob) packEnvironment() []byte {
	variables := t.variables
	if variables == nil {
		variables = []string{plainPath, "LC_ALL=C"}
	}
	return []byte(strings.Join(variables, "\x00") + "\x00")
}

// start submits the job if its nodes are free, and waits until it runs.
func (t *testJob) start(ctx context.Context) error {
	obstacle, err := t.readNode(ctx)
	if err != nil {
		return err
	}
	if obstacle != "" {
		return fmt.Errorf("%w: %s", errNotPlaced, obstacle)
	}
	if err := t.submit(ctx); err != nil {
		return err
	}
	return t.awaitAttempt(ctx, 1)
}
