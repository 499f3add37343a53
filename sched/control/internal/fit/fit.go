package fit

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/containers"
	"github.com/muster-hpc/muster/fsm/parts/submit"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

// Check returns nil if the job could run in one of its partitions, and else the cause and a remedy. The caller may edit the result.
func (f *Checker) Check(v *fsm.View, spec *apiv1.JobSpec, owner *apiv1.Principal) *apiv1.ErrorDetail {
	if v.NodeCount() == 0 {
		return nil
	}
	draft := submit.Draft(v, spec, owner)
	if draft == nil {
		return nil
	}
	job := mirror.PlainJob(v, draft)
	if refusal := checkContainerRuntime(v, draft, job.Partitions); refusal != nil {
		return refusal
	}
	var refusal *apiv1.ErrorDetail
	for _, partition := range job.Partitions {
		for _, reservation := range usableReservations(v, spec) {
			query := fitQuery{
				resources: spec.Resources, request: job.Request, partition: partition, reservation: reservation,
				limits: mirror.JobLimits(v, draft, partition),
			}
			why := f.checkQuery(v, &query)
			if why == nil {
				why = f.width.check(v, spec.Resources, partition)
			}
			if why == nil && len(job.Partitions) > 1 {
				why = checkMaxTime(v.Partition(partition), job.TimeLimitS)
			}
			if why == nil {
				return nil
			}
			refusal = closerToRunning(refusal, why)
		}
	}
	// Cached refusals are shared, and callers may edit theirs.
	return &apiv1.ErrorDetail{Reason: refusal.Reason, Subject: refusal.Subject, Sentence: refusal.Sentence}
}

// fitQuery asks whether one request fits one partition.
type fitQuery struct {
	// request is the planner's translation of resources, with the job's spare nodes.
	resources *apiv1.ResourceRequest
	request   sched.Request
	partition string
	// reservation is the advance reservation that confines the job; empty if it may use the whole partition.
	reservation string
	// limits bound the size of one job.
	limits []sched.Quota
}

// job returns a planner's job that makes the given request in the query's reservation.
func (q *fitQuery) job(request sched.Request, partition string) sched.Job {
	job := sched.Job{Request: request, Partitions: []string{partition}}
	if q.reservation != "" {
		job.Windows, job.Windowed = []string{q.reservation}, true
	}
	return job
}

// wholePartition is what usableReservations returns for a job that no reservation confines.
var wholePartition = []string{""}

// usableReservations returns the reservations in one of which the job must fit. It is never empty.
func usableReservations(v *fsm.View, spec *apiv1.JobSpec) []string {
	wanted := reservations.WantedReservations(spec)
	hasOtherNodes := func(name string) bool {
		r := v.Entry(state.EntryReservation.Key(name)).GetReservation()
		return r.GetFlex() || r.GetAnyNodes()
	}
	if len(wanted) == 0 || slices.ContainsFunc(wanted, hasOtherNodes) {
		return wholePartition
	}
	longEnough := slices.DeleteFunc(slices.Clone(wanted), func(name string) bool {
		single := state.CopyJobSpec(spec)
		single.Reservation = name
		return admission.CheckReach(v, single) != nil
	})
	if len(longEnough) == 0 {
		return wanted
	}
	return longEnough
}

// checkMaxTime rules out one of several partitions. A job has one time limit, which may come from another of its partitions.
func checkMaxTime(p *apiv1.Partition, limitS uint32) *apiv1.ErrorDetail {
	if p.MaxTimeS == 0 || limitS <= p.MaxTimeS {
		return nil
	}
	most := time.Duration(p.MaxTimeS) * time.Second
	return &apiv1.ErrorDetail{Reason: "TIME_LIMIT_INVALID", Subject: "partition " + p.Name, Sentence: fmt.Sprintf(
		"the job fits partition %s, but its time limit exceeds the %s allowed there; set a shorter --time", p.Name, most)}
}

// closerToRunning chooses which of two refusals to report: the first, unless the second found the nodes sufficient.
func closerToRunning(first, second *apiv1.ErrorDetail) *apiv1.ErrorDetail {
	nodesSuffice := func(d *apiv1.ErrorDetail) bool {
		return d.GetReason() == "LIMIT_EXCEEDED" || d.GetReason() == "TIME_LIMIT_INVALID"
	}
	if nodesSuffice(second) && !nodesSuffice(first) {
		return second
	}
	return cmp.Or(first, second)
}

// checkContainerRuntime refuses a job with a container if its partitions have nodes, and none of them can run one.
func checkContainerRuntime(v *fsm.View, j *apiv1.Job, partitions []string) *apiv1.ErrorDetail {
	for _, partition := range partitions {
		nodes := v.PartitionNodes(partition)
		if !containers.NeedsContainers(v, j, 0, partition) || nodes.Len() == 0 {
			return nil
		}
		for number := range nodes.All() {
			if v.Node(number).GetSpec().GetRunsContainers() {
				return nil
			}
		}
	}
	return &apiv1.ErrorDetail{Reason: "CONTAINERS_UNAVAILABLE", Subject: "partition " + partitions[0], Sentence: fmt.Sprintf(
		"no node of partition %s can run containers; `muster doctor` on a node says what is missing", partitions[0])}
}
