package control

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/preempt"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched/control/internal/fit"
)

const (
	// maxAffectedIDs and maxAffectedGroups bound an answer to some hundred KB, whatever the length of the queue.
	maxAffectedIDs    = 1000
	maxAffectedGroups = 100
	// maxNamedPreemptors bounds one message.
	maxNamedPreemptors = 5
)

// AffectedJobs compares the rules of two views that have the same jobs. It names the jobs that the second view treats
// worse, grouped by cause.
func AffectedJobs(before, after *fsm.View) []*apiv1.AffectedJobs {
	old, updated := newJobJudge(before), newJobJudge(after)
	updated.expectsNodes = updated.expectsNodes || old.expectsNodes // Removing pools may remove the last node.
	var groups affectedGroups
	for job := range before.ScanActiveJobs(0) {
		if job.Status.State == apiv1.JobState_JOB_STATE_PENDING {
			effect, cause := comparePending(old, updated, job)
			groups.add(effect, cause, job.Id)
			continue
		}
		attempt := before.Attempt(job.Id, job.Status.Attempt)
		if attempt == nil || fsm.Ended(job.Status.State) {
			continue
		}
		groups.add(apiv1.JobEffect_JOB_EFFECT_OUTSIDE_RULES, newCause(old.violations(job, attempt), updated.violations(job, attempt)), job.Id)
		groups.add(apiv1.JobEffect_JOB_EFFECT_PREEMPTIBLE, comparePreemption(old, updated, attempt), job.Id)
	}
	slices.SortStableFunc(groups, func(a, b *apiv1.AffectedJobs) int { return cmp.Compare(a.Effect, b.Effect) })
	return groups
}

type affectedGroups []*apiv1.AffectedJobs

// add counts a job, unless the cause is empty.
func (g *affectedGroups) add(effect apiv1.JobEffect, cause string, id uint32) {
	if cause == "" {
		return
	}
	find := func() int {
		return slices.IndexFunc(*g, func(group *apiv1.AffectedJobs) bool { return group.Effect == effect && group.Message == cause })
	}
	i := find()
	if i < 0 && len(*g) >= maxAffectedGroups {
		cause = "other causes"
		i = find()
	}
	if i < 0 {
		i = len(*g)
		*g = append(*g, &apiv1.AffectedJobs{Effect: effect, Message: cause})
	}
	group := (*g)[i]
	group.Count++
	if len(group.JobIds) < maxAffectedIDs {
		group.JobIds = append(group.JobIds, id)
	}
}

// jobJudge applies the rules of one view. Its cache of fits is its own, because a preview has the revisions of the real state.
type jobJudge struct {
	v     *fsm.View
	fit   fit.Checker
	rules *preempt.Rules
	// expectsNodes is false for a new cluster, in which jobs may wait for the first node.
	expectsNodes bool
	// preemptors has, for each kind of victim, the pending jobs that could preempt it.
	preemptors map[string][]preemptor
}

// preemptor stands for the jobs of a partition, with a QOS if that gives them the right.
type preemptor struct{ partition, qos string }

func (p preemptor) String() string {
	if p.qos != "" {
		return "QOS " + p.qos
	}
	return "partition " + p.partition
}

func newJobJudge(v *fsm.View) *jobJudge {
	j := &jobJudge{v: v, rules: preempt.Of(v, reservations.BookOf(v)), preemptors: map[string][]preemptor{}, expectsNodes: v.NodeCount() > 0}
	qosNames := []string{""}
	for e := range v.Entries(state.EntryQos) {
		if len(e.GetQos().Preempts) > 0 {
			qosNames = append(qosNames, e.GetQos().Name)
		}
	}
	for _, p := range v.Configuration().GetPartitions() {
		var byTier []string
		for _, qos := range qosNames {
			kinds := j.rules.Preempts(&apiv1.Job{Spec: &apiv1.JobSpec{Qos: qos}, Status: &apiv1.JobStatus{Partition: p.Name}})
			for _, kind := range kinds {
				if !slices.Contains(byTier, kind) {
					j.preemptors[kind] = append(j.preemptors[kind], preemptor{p.Name, qos})
				}
			}
			if qos == "" {
				byTier = kinds
			}
		}
	}
	return j
}

// startBlocker says why a pending job cannot start in a partition; empty if it can.
func (j *jobJudge) startBlocker(job *apiv1.Job, partition string) string {
	if why := admission.StartBlocker(j.v, job, partition); why != "" {
		return why
	}
	if j.v.Partition(partition).Down {
		return fmt.Sprintf("partition %s is down", partition)
	}
	if j.expectsNodes && j.v.PartitionNodes(partition).Len() == 0 {
		return fmt.Sprintf("partition %s has no known node", partition)
	}
	spec := state.CopyJobSpec(job.Spec)
	spec.Partitions = []string{partition}
	owner := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: job.Owner.Uid, Name: job.Owner.User}
	return j.fit.Check(j.v, spec, owner).GetSentence()
}

func comparePending(old, updated *jobJudge, job *apiv1.Job) (apiv1.JobEffect, string) {
	partitions := job.Spec.Partitions
	if len(partitions) == 0 {
		partitions = []string{job.Status.Partition}
	}
	var lost, unadmitted string
	canStart := false
	for _, partition := range partitions {
		why := updated.startBlocker(job, partition)
		if why == "" {
			canStart = true
			if refusal := admission.AdmissionBlocker(updated.v, job, partition); refusal != "" && admission.AdmissionBlocker(old.v, job, partition) == "" {
				unadmitted = refusal
			}
			continue
		}
		// A job that was blocked already is named too when its partition is removed.
		isRemoved := old.v.Partition(partition) != nil && updated.v.Partition(partition) == nil
		if lost == "" && (isRemoved || old.startBlocker(job, partition) == "") {
			lost = why
		}
	}
	switch {
	case !canStart:
		return apiv1.JobEffect_JOB_EFFECT_CANNOT_START, lost
	case lost != "":
		return apiv1.JobEffect_JOB_EFFECT_FEWER_PARTITIONS, lost
	default:
		return apiv1.JobEffect_JOB_EFFECT_ADMITTED_EARLIER, unadmitted
	}
}

// violations says, for each kind of rule, how a running job breaks it.
func (j *jobJudge) violations(job *apiv1.Job, attempt *apiv1.Attempt) []string {
	partition := job.Status.Partition
	outside := ""
	for _, node := range shape.Nodes(attempt.Placement) {
		if !j.v.PartitionNodes(partition).Has(node) {
			outside = fmt.Sprintf("some of the nodes are not in partition %s", partition)
		}
	}
	return []string{admission.StartBlocker(j.v, job, partition), outside, admission.AdmissionBlocker(j.v, job, partition), admission.OverLimit(j.v, job)}
}

// newCause returns the first violation that is new.
func newCause(before, after []string) string {
	for i, cause := range after {
		if cause != "" && cause != before[i] {
			return cause
		}
	}
	return ""
}

// preemptorsOf names those who could preempt an attempt: they have the right, and can use one of its nodes.
func (j *jobJudge) preemptorsOf(attempt *apiv1.Attempt, yield *preempt.Yield) []string {
	if yield == nil {
		return nil
	}
	nodes := shape.Nodes(attempt.Placement)
	var names []string
	if yield.Rank != 0 {
		names = append(names, "higher priorities in its QOS")
	}
	for _, kind := range yield.Kinds {
		for _, p := range j.preemptors[kind] {
			if slices.ContainsFunc(nodes, j.v.PartitionNodes(p.partition).Has) {
				names = append(names, p.String())
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// comparePreemption says how an attempt is more exposed to preemption than before; empty if it is not.
func comparePreemption(old, updated *jobJudge, attempt *apiv1.Attempt) string {
	was, is := old.rules.Yield(attempt), updated.rules.Yield(attempt)
	preemptors := updated.preemptorsOf(attempt, is)
	if len(preemptors) == 0 {
		return ""
	}
	if known := old.preemptorsOf(attempt, was); len(known) > 0 {
		isHarsher := (was.Suspends && !is.Suspends) || (!was.Cancelled && is.Cancelled && !is.Suspends)
		isSooner := is.From < was.From && was.From > old.v.StateTime().Unix()
		if !isHarsher && !isSooner {
			preemptors = slices.DeleteFunc(preemptors, func(name string) bool { return slices.Contains(known, name) })
		}
	}
	if len(preemptors) == 0 {
		return ""
	}
	if len(preemptors) > maxNamedPreemptors {
		preemptors = append(preemptors[:maxNamedPreemptors], "others")
	}
	outcome := "requeued"
	if is.Suspends {
		outcome = "suspended"
	} else if is.Cancelled {
		outcome = "cancelled"
	}
	return fmt.Sprintf("can be %s for jobs of %s", outcome, strings.Join(preemptors, ", "))
}

// AffectedJobs is the function of that name, for the server. It works on followers too.
func (*Control) AffectedJobs(before, after *fsm.View) []*apiv1.AffectedJobs {
	return AffectedJobs(before, after)
}
