package mirror

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

// WaitReason translates a planner's code back.
func WaitReason(code sched.Code) apiv1.WaitReason { return reasonOf[code] }

// reasonOf and codeOf translate the planner's codes.
var reasonOf = map[sched.Code]apiv1.WaitReason{
	sched.None:               apiv1.WaitReason_WAIT_REASON_UNSPECIFIED,
	sched.Resources:          apiv1.WaitReason_WAIT_REASON_RESOURCES,
	sched.Priority:           apiv1.WaitReason_WAIT_REASON_PRIORITY,
	sched.HeldUser:           apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER,
	sched.HeldAdmin:          apiv1.WaitReason_WAIT_REASON_JOB_HELD_ADMIN,
	sched.BeginTime:          apiv1.WaitReason_WAIT_REASON_BEGIN_TIME,
	sched.NodeNotAvail:       apiv1.WaitReason_WAIT_REASON_REQ_NODE_NOT_AVAIL,
	sched.PartitionDown:      apiv1.WaitReason_WAIT_REASON_PARTITION_DOWN,
	sched.PartitionNodeLimit: apiv1.WaitReason_WAIT_REASON_PARTITION_NODE_LIMIT,
	sched.PartitionTimeLimit: apiv1.WaitReason_WAIT_REASON_PARTITION_TIME_LIMIT,
	sched.Backoff:            apiv1.WaitReason_WAIT_REASON_LAUNCH_BACKOFF,
	sched.Cleaning:           apiv1.WaitReason_WAIT_REASON_CLEANING,
	sched.BadConstraints:     apiv1.WaitReason_WAIT_REASON_BAD_CONSTRAINTS,
	sched.Dependency:         apiv1.WaitReason_WAIT_REASON_DEPENDENCY,
	sched.DependencyNever:    apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED,
	sched.Licenses:           apiv1.WaitReason_WAIT_REASON_LICENSES,
	sched.InReservation:      apiv1.WaitReason_WAIT_REASON_RESERVATION,
	sched.ReservationDeleted: apiv1.WaitReason_WAIT_REASON_RESERVATION_DELETED,
	sched.ArrayLimit:         apiv1.WaitReason_WAIT_REASON_JOB_ARRAY_TASK_LIMIT,
	sched.AssociationLimit:   apiv1.WaitReason_WAIT_REASON_ASSOCIATION_LIMIT,
	sched.QosLimit:           apiv1.WaitReason_WAIT_REASON_QOS_LIMIT,
	sched.Deadline:           apiv1.WaitReason_WAIT_REASON_DEADLINE,
	sched.NodesStarting:      apiv1.WaitReason_WAIT_REASON_NODES_STARTING,
	sched.PoolUnavailable:    apiv1.WaitReason_WAIT_REASON_POOL_UNAVAILABLE,
}

var codeOf = func() map[apiv1.WaitReason]sched.Code {
	m := map[apiv1.WaitReason]sched.Code{ // The planner leaves these reasons alone.
		apiv1.WaitReason_WAIT_REASON_JOB_HELD_RESTORE: sched.HeldUser, apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY: sched.HeldUser,
	}
	for code, reason := range reasonOf {
		m[reason] = code
	}
	return m
}()

// Placement translates a decision back.
func Placement(groups []sched.Group, epochs []uint32) *apiv1.Placement {
	if len(groups) == 0 {
		return nil
	}
	out := &apiv1.Placement{Epochs: epochs}
	for _, g := range groups {
		group := &apiv1.NodeGroup{CpuMask: g.CPUs, GpuMask: g.GPUs, MemoryMb: g.MemoryMB, Tasks: g.Tasks, Component: g.Component}
		for _, s := range g.Gres {
			group.Gres = append(group.Gres, &apiv1.GresShare{Name: s.Name, Mask: s.Units})
		}
		for _, n := range g.Nodes {
			group.Nodes = append(group.Nodes, uint32(n))
		}
		out.Groups = append(out.Groups, group)
	}
	return out
}
