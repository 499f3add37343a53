package recovery

import (
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxGroups bounds the groups of a job. Each is a step, and every Sync of the job's nodes looks through the attempt's steps.
const maxGroups = 4096

// JoinedNode returns the record of a node that has replaced another in a running attempt; nil for any other node. a may be nil.
func JoinedNode(a *apiv1.Attempt, node uint32) *apiv1.JoinedNode {
	for _, joined := range a.GetMembership().GetJoined() {
		if joined.Node == node {
			return joined
		}
	}
	return nil
}

// MayReplace reports whether a job's rule for hardware failures allows one more replacement of a node.
func MayReplace(spec *apiv1.JobSpec, status *apiv1.JobStatus, settings *apiv1.Settings) bool {
	rule := diagnosis.RuleFor(spec, settings, hardware)
	return spec.Requeue && (rule.Tries == 0 || diagnosis.UsedTries(status, hardware) < rule.Tries)
}

// checkGroups says why a job cannot have replica groups; "" if it can, or has none.
func checkGroups(spec *apiv1.JobSpec) string {
	size, r := spec.GetRecovery().GetGroupSize(), spec.GetResources()
	nodes := r.GetNodesMin()
	switch {
	case size == 0:
		return ""
	case spec.Kind != apiv1.JobKind_JOB_KIND_BATCH || !spec.Requeue || !spec.AutomaticRecovery:
		return "must be a batch job with --requeue, whose script starts the groups with srun"
	case len(r.GetComponents()) > 0 || spec.Recovery.Elastic != nil:
		return "cannot be heterogeneous or elastic"
	case r.GetNodesMax() > nodes || nodes%size != 0 || nodes < 2*size:
		return "needs a fixed number of nodes that makes at least two whole groups: set --nodes to a multiple of --group-size"
	case nodes/size > maxGroups:
		return "can have at most 4096 of them: raise --group-size"
	case r.GetNtasks()%nodes != 0 || r.GetGpusTotal()%nodes != 0:
		return "needs the same tasks and GPUs on every node: use --ntasks-per-node and --gpus-per-node"
	case len(r.GetNodeList()) > 0 || r.GetContiguous():
		return "must accept another node in place of any: omit --nodelist and --contiguous"
	case spec.Checkpoint.GetLocalDirMb() > 0:
		return "takes its state from another group, not from local checkpoints: omit --local-dir"
	}
	for _, rule := range spec.Recovery.Rules {
		if rule.Failure == hardware && rule.Action != actionNone && rule.Action != actionInPlace {
			return "keeps its nodes when one fails: omit the rule for hardware from --on-failure"
		}
	}
	return ""
}
