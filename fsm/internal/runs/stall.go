package runs

import (
	"cmp"
	"fmt"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const cannotRestart = apiv1.Intervention_KIND_CANNOT_RESTART

// ChangesStall reports whether the leader's verdict on a job's wait changes its intervention. Any other intervention
// knows more about the cause, except one about failing starts: it promises a retry that does not come.
func ChangesStall(s *apiv1.JobStatus, isStalled bool) bool {
	kind := s.Intervention.GetKind()
	if !isStalled {
		return kind == cannotRestart
	}
	mayReplace := s.Intervention == nil || kind == apiv1.Intervention_KIND_FAILING_STARTS
	return s.State == apiv1.JobState_JOB_STATE_PENDING && mayReplace
}

// SetStalled records the verdict. Follow then writes the message.
func SetStalled(s *apiv1.JobStatus, isStalled bool, now *timestamppb.Timestamp) {
	s.Intervention = nil
	if isStalled {
		s.Intervention = &apiv1.Intervention{Kind: cannotRestart, Time: now}
	}
}

// Follow keeps the intervention and the warning of a run in step with its changed status, which is not stored yet. The
// intervention lasts through launches that fail, so that the owner is told once.
func Follow(job *apiv1.Job) {
	s := job.Status
	hasEnded := state.Ended(s.State)
	if hasEnded {
		s.EndWarning = nil
	}
	switch {
	case s.Intervention.GetKind() != cannotRestart:
	case hasEnded, s.State == apiv1.JobState_JOB_STATE_RUNNING:
		s.Intervention = nil
	case s.State == apiv1.JobState_JOB_STATE_PENDING:
		cause, remedy := explainWait(job)
		s.Intervention = &apiv1.Intervention{Kind: cannotRestart, Time: s.Intervention.Time, Message: "cannot restart: " + cause + "; " + remedy}
	}
}

// explainWait says why a pending job waits, and what a person can do about it.
func explainWait(job *apiv1.Job) (cause, remedy string) {
	s := job.Status
	update := fmt.Sprintf("scontrol update JobId=%d", job.Id)
	reservation, _, _ := strings.Cut(job.Spec.Reservation, ",")
	cause = cmp.Or(s.Sentence, "it waits for nodes")
	switch {
	case s.Held != 0:
		return "it is held", fmt.Sprintf("run `scontrol release %d`", job.Id)
	case s.Dependency != "":
		return "it waits for " + s.Dependency, fmt.Sprintf("let those jobs end, or run `%s Dependency=`", update)
	case s.StorageFault != nil:
		return cause, "repair the storage or the name service; the job then restarts by itself"
	}
	switch s.Reason {
	case apiv1.WaitReason_WAIT_REASON_RESERVATION_DELETED:
		return cause, fmt.Sprintf("create reservation %s for the job's owner, or run `%s Reservation=` to leave it", reservation, update)
	case apiv1.WaitReason_WAIT_REASON_ASSOCIATION_LIMIT, apiv1.WaitReason_WAIT_REASON_QOS_LIMIT:
		return cause, fmt.Sprintf("raise that limit with `sacctmgr modify`, or move the job with `%s Account=... QOS=...`", update)
	case apiv1.WaitReason_WAIT_REASON_LICENSES:
		return cause, "free or add units of that licence (`scontrol show licenses`)"
	case apiv1.WaitReason_WAIT_REASON_JOB_ARRAY_TASK_LIMIT:
		return cause, fmt.Sprintf("run `scontrol update JobId=%d ArrayTaskThrottle=...`", s.ArrayJobId)
	case apiv1.WaitReason_WAIT_REASON_PARTITION_DOWN:
		return cause, fmt.Sprintf("run `scontrol update PartitionName=%s State=UP`, or `%s Partition=...`", s.Partition, update)
	case apiv1.WaitReason_WAIT_REASON_PARTITION_TIME_LIMIT:
		return cause, fmt.Sprintf("raise the partition's MaxTime, or run `%s TimeLimit=...`", update)
	case apiv1.WaitReason_WAIT_REASON_PARTITION_NODE_LIMIT:
		return cause, fmt.Sprintf("raise the partition's MaxNodes, or run `%s Partition=...`", update)
	case apiv1.WaitReason_WAIT_REASON_BAD_CONSTRAINTS:
		return cause, fmt.Sprintf("undo the change of the cluster that rules the job out, or change the job with `%s`", update)
	case apiv1.WaitReason_WAIT_REASON_POOL_UNAVAILABLE, apiv1.WaitReason_WAIT_REASON_NODES_STARTING:
		return cause, "check the pool's provider (`muster pools`)"
	case apiv1.WaitReason_WAIT_REASON_RESERVATION:
		return cause, fmt.Sprintf("repair or resume the reservation's nodes (`sinfo -R`), give it more nodes or time "+
			"(`scontrol update ReservationName=%s`), or run `%s Reservation=` to leave it", reservation, update)
	}
	if s.Obstacle.GetKind() == apiv1.Obstacle_KIND_RESERVATION {
		return cause, fmt.Sprintf("move or shrink that reservation, repair nodes (`sinfo -R`), or run `%s TimeLimit=...` with a limit that ends before it", update)
	}
	return cause, fmt.Sprintf("repair or resume nodes (`sinfo -R`), or requeue the jobs that `muster why %d` names", job.Id)
}
