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
	// Maintenance has the reservations of View.Maintenance that have all the nodes.
	Maintenance []*apiv1.Reservation
}

// SummarizeNodes summarizes the members of a partition.
func SummarizeNodes(members []*apiv1.Node, maintenance []*apiv1.Reservation) *PartitionNodes {
	summary := &PartitionNodes{Maintenance: slices.Clone(maintenance)}
	for _, n := range members {
		summary.Maintenance = slices.DeleteFunc(summary.Maintenance, func(r *apiv1.Reservation) bool {
			_, hasNode := slices.BinarySearch(r.Nodes, n.Number)
			return !hasNode
		})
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
	return status.GetObstacle().GetKind() == apiv1.Obstacle_KIND_RESERVATION
}

// WaitsForSharedNodes reports whether only the lack of nodes, or other jobs, keep a job without a reservation pending.
func WaitsForSharedNodes(job *apiv1.Job) bool {
	switch status := job.GetStatus(); status.GetReason() {
	case apiv1.WaitReason_WAIT_REASON_RESOURCES, apiv1.WaitReason_WAIT_REASON_PRIORITY, apiv1.WaitReason_WAIT_REASON_REQ_NODE_NOT_AVAIL:
		return status.GetState() == apiv1.JobState_JOB_STATE_PENDING && job.GetSpec().GetReservation() == ""
	}
	return false
}

// RunsInto reports whether a pending job that started now would overlap one of the reservations.
func (r *Row) RunsInto(reservations []*apiv1.Reservation) bool {
	if len(reservations) == 0 || !WaitsForSharedNodes(r.Job) {
		return false
	}
	seconds, hasLimit := r.LimitSeconds()
	if least := r.Job.GetSpec().GetTimeMinS(); least > 0 {
		seconds, hasLimit = int64(least), true
	}
	return slices.ContainsFunc(reservations, func(m *apiv1.Reservation) bool {
		endsBefore := hasLimit && r.View.Now.Unix()+seconds <= m.GetStartTime().GetSeconds()
		return !endsBefore && m.GetEndTime().AsTime().After(r.View.Now)
	})
}

// waitsForMaintenance reports whether the job cannot start before a maintenance of its whole partition. Slurm shows that for every
// such job, whatever its place in the queue.
func (r *Row) waitsForMaintenance() bool {
	nodes := r.partitionNodes()
	return nodes != nil && r.RunsInto(nodes.Maintenance)
}

// DetailedReason is Reason with the detail that Slurm adds to ReqNodeNotAvail and ReservationDeleted.
func (r *Row) DetailedReason() string {
	reason := r.Reason()
	if name := r.Reservation(); name != "" && r.Job.GetStatus().GetReason() == apiv1.WaitReason_WAIT_REASON_RESERVATION_DELETED {
		return "Reservation " + notation.Printable(name) + " was deleted"
	}
	if reason != nodesUnavailable {
		return reason
	}
	if r.waitsForMaintenance() {
		return reason + ", Reserved for maintenance"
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
