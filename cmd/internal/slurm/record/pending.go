package record

import (
	"cmp"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// PartitionNodes is what the rows of pending jobs need to know of a partition's nodes.
type PartitionNodes struct {
	// MostCPUs and MostGPUs are the largest counts on any node.
	MostCPUs, MostGPUs uint32
	// Unavailable are the nodes that are down or drained, and UnavailableList is their folded form.
	Unavailable     []string
	UnavailableList string
}

// SummarizeNodes summarizes the members of a partition.
func SummarizeNodes(members []*apiv1.Node) *PartitionNodes {
	summary := &PartitionNodes{}
	for _, n := range members {
		summary.MostCPUs = max(summary.MostCPUs, n.GetSpec().GetCpus())
		summary.MostGPUs = max(summary.MostGPUs, uint32(len(GPUsOf(n.GetSpec()))))
		if n.GetDrain() || HasFailed(n) {
			summary.Unavailable = append(summary.Unavailable, n.GetSpec().GetName())
		}
	}
	summary.UnavailableList = notation.Fold(summary.Unavailable)
	return summary
}

// NeedsPartitionNodes reports whether the job's node count or reason depends on View.Partitions.
func NeedsPartitionNodes(job *apiv1.Job) bool {
	if job.GetStatus().GetState() != apiv1.JobState_JOB_STATE_PENDING {
		return false
	}
	return job.GetStatus().GetReason() == apiv1.WaitReason_WAIT_REASON_REQ_NODE_NOT_AVAIL || leavesNodeCountOpen(job.GetSpec().GetResources())
}

// leavesNodeCountOpen reports whether the size of the nodes decides how many a request needs.
func leavesNodeCountOpen(ask *apiv1.ResourceRequest) bool {
	if ask.GetNodesMin() > 0 {
		return false
	}
	tasksMaySpread := ask.GetNtasks() > 1 && ask.GetNtasksPerNode() == 0
	return tasksMaySpread || ask.GetGpusTotal() > 1 || slices.ContainsFunc(ask.GetComponents(), leavesNodeCountOpen)
}

// partitionNodes is the summary for the row's partition; nil if it is not known.
func (r *Row) partitionNodes() *PartitionNodes {
	return r.View.Partitions[cmp.Or(r.Partition, r.Job.GetStatus().GetPartition())]
}

// fewestNodes is how many of the partition's largest nodes hold the job's tasks and GPUs; 0 if the job names a count, or nothing is known.
func (r *Row) fewestNodes() uint32 {
	ask := r.Job.GetSpec().GetResources()
	if !leavesNodeCountOpen(ask) {
		return 0
	}
	nodes := r.partitionNodes()
	if nodes == nil {
		return 0
	}
	var fewest uint32
	if tasksPerNode := nodes.MostCPUs / r.CPUsPerTask(); tasksPerNode > 0 && !ask.GetOvercommit() {
		fewest = (ask.GetNtasks() + tasksPerNode - 1) / tasksPerNode
	}
	if nodes.MostGPUs > 0 {
		gpus := max(ask.GetGpusTotal(), ask.GetGpusPerTask()*ask.GetNtasks())
		fewest = max(fewest, (gpus+nodes.MostGPUs-1)/nodes.MostGPUs)
	}
	return fewest
}

// nodesUnavailable is Slurm's reason for a job whose nodes are down, drained or reserved.
const nodesUnavailable = "ReqNodeNotAvail"

// waitsForReservedNodes reports whether an advance reservation closes free nodes to the job.
func waitsForReservedNodes(status *apiv1.JobStatus) bool {
	kind, _ := obstacleOf(status)
	return kind == apiv1.Obstacle_KIND_RESERVATION
}

// DetailedReason is Reason with the detail that Slurm adds to ReqNodeNotAvail.
func (r *Row) DetailedReason() string {
	reason := r.Reason()
	if reason != nodesUnavailable {
		return reason
	}
	if waitsForReservedNodes(r.Job.GetStatus()) {
		return reason + ", May be reserved for other job"
	}
	if list := r.unavailableNodes(); list != "" {
		return reason + ", UnavailableNodes:" + list
	}
	return reason
}

// unavailableNodes lists the job's required nodes that are down or drained, or else all such nodes of its partition.
func (r *Row) unavailableNodes() string {
	nodes := r.partitionNodes()
	if nodes == nil {
		return ""
	}
	var required []string
	for _, name := range r.Job.GetSpec().GetResources().GetNodeList() {
		if slices.Contains(nodes.Unavailable, name) {
			required = append(required, name)
		}
	}
	return cmp.Or(notation.Fold(required), nodes.UnavailableList)
}
