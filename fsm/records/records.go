package records

import (
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// CompareRevisions orders revisions: negative if a comes before b. nil is the lowest.
func CompareRevisions(a, b *apiv1.Revision) int { return state.RevOf(a).Compare(state.RevOf(b)) }

// Later reports whether a is after b. nil is the earliest time.
func Later(a, b *timestamppb.Timestamp) bool {
	return a.GetSeconds() > b.GetSeconds() || a.GetSeconds() == b.GetSeconds() && a.GetNanos() > b.GetNanos()
}

// Nanos returns a time in nanoseconds since 1970.
func Nanos(t *timestamppb.Timestamp) int64 { return t.GetSeconds()*1e9 + int64(t.GetNanos()) }

// OwnerOf is a job's owner as a principal.
func OwnerOf(job *apiv1.Job) *apiv1.Principal {
	return &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: job.Owner.Uid, Gid: job.Owner.Gid, Name: job.Owner.User}
}

// IsLive reports whether an attempt has not ended.
func IsLive(a *apiv1.Attempt) bool {
	return a.State == apiv1.AttemptState_ATTEMPT_STATE_PREPARING || a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING
}

// NodesOf returns the node numbers of a placement in rank order, in a new list.
func NodesOf(p *apiv1.Placement) []uint32 {
	var nodes []uint32
	for _, g := range p.GetGroups() {
		nodes = append(nodes, g.Nodes...)
	}
	return nodes
}

// DescribePower names the power state of a pool's node in a message.
func DescribePower(n *apiv1.Node) string {
	switch n.Power.State {
	case pools.Starting:
		return "starting"
	case pools.Up:
		return "up"
	case pools.Stopping:
		return "being released"
	default:
		return "powered down"
	}
}

// IsControllerName reports whether an announced controller has this name.
func IsControllerName(v *state.View, name string) bool {
	for member := range v.Members() {
		if member.Name == name {
			return true
		}
	}
	return false
}

// LastRestore returns the last restore of a cluster; nil if it was never restored.
func LastRestore(v *state.View) *logv1.Restore { return v.Rollback().GetRestore() }

// OpenRestore returns the restore that waits for nodes to report; nil if there is none.
func OpenRestore(v *state.View) *logv1.Restore {
	restore := LastRestore(v)
	if restore.GetSettleTime() != nil {
		return nil
	}
	return restore
}

// CandidatePartitions returns the partitions a job may go to.
func CandidatePartitions(v *state.View, spec *apiv1.JobSpec) ([]*apiv1.Partition, *apiv1.ErrorDetail) {
	if len(spec.Partitions) == 0 {
		if p := v.DefaultPartition(); p != nil {
			return []*apiv1.Partition{p}, nil
		}
		return nil, txn.Refuse("PARTITION_MISSING", "partition", "there is no default partition; name one of: %s", partitionNames(v))
	}
	var candidates []*apiv1.Partition
	for _, name := range spec.Partitions {
		p := v.Partition(name)
		if p == nil {
			return nil, RefuseUnknownPartition(v, name)
		}
		candidates = append(candidates, p)
	}
	return candidates, nil
}

// RefuseUnknownPartition refuses the name of a partition, and lists those that exist.
func RefuseUnknownPartition(v *state.View, name string) *apiv1.ErrorDetail {
	return txn.Refuse("PARTITION_UNKNOWN", "partition "+name, "partition %s does not exist; partitions: %s", name, partitionNames(v))
}

func partitionNames(v *state.View) string {
	var names []string
	for _, p := range v.Configuration().GetPartitions() {
		names = append(names, p.Name)
	}
	return strings.Join(names, ", ")
}
