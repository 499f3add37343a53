package site

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file has an operator who knows nothing but a job's message, and does what that says.

// remedy is what the operator does on reading some words.
type remedy struct {
	words string
	apply func(w *world, j *job, message string)
}

var remedies = []remedy{
	{" release ", func(w *world, j *job, _ string) { w.release(j) }},
	{"Dependency=`", func(w *world, j *job, _ string) { w.updateJob(root, j, dependingOn()) }},
	{"repair or resume", func(w *world, _ *job, _ string) { w.repairAll() }},
	{"repair nodes", func(w *world, _ *job, _ string) { w.repairAll() }},
	{"add units", func(w *world, j *job, _ string) { w.setLicenses(j.team, licenses) }},
	{"State=UP", editingPartition(func(p *apiv1.Partition) { p.Down = false })},
	{"MaxTime", editingPartition(func(p *apiv1.Partition) { p.MaxTimeS = 0 })},
	{"MaxNodes", editingPartition(func(p *apiv1.Partition) { p.MaxNodes = 0 })},
	{"undo the change", undoNamedChange},
	{"sacctmgr modify", liftNamedLimits},
	{"more nodes or time", enlargeReservation},
	{"create reservation", func(w *world, j *job, _ string) { w.leaveReservation(j) }},
	{"move or shrink that reservation", func(w *world, j *job, message string) {
		for _, r := range w.reservations() {
			if strings.Contains(message, r.Name) && r.Name != w.view.Job(j.id).Spec.Reservation {
				w.deleteReservation(r.Name)
			}
		}
	}},
}

func editingPartition(edit func(*apiv1.Partition)) func(*world, *job, string) {
	return func(w *world, _ *job, _ string) {
		w.configure(func(c *apiv1.Configuration) { edit(c.Partitions[0]) })
	}
}

func undoNamedChange(w *world, _ *job, message string) {
	if strings.Contains(message, "partition "+mainPartition) {
		w.configure(func(c *apiv1.Configuration) { c.Partitions[0] = initialConfiguration().Partitions[0] })
	}
	if strings.Contains(message, feature) {
		w.restoreFeatures()
	}
}

func liftNamedLimits(w *world, j *job, message string) {
	w.editAccounts(j.team, func(a *apiv1.Account, q *apiv1.Qos) {
		for _, h := range holders {
			if strings.Contains(message, h.name(j.team)) {
				*h.limits(a, q) = nil
			}
		}
	})
}

// enlargeReservation leaves the reservation if that is refused, as the message offers.
func enlargeReservation(w *world, j *job, _ string) {
	spec := w.view.Job(j.id).Spec
	isEnlarged := w.editReservation(spec.Reservation, func(r *apiv1.Reservation) {
		r.NodeCount, r.NodeList = max(r.NodeCount, spec.Resources.NodesMin+r.Spares), ""
		r.EndTime = timestamppb.New(latest(r.EndTime.AsTime(), w.now.Add(2*day)))
	})
	if !isEnlarged || len(w.obstaclesOfNodes(j, w.view.Job(j.id))) > 0 {
		w.leaveReservation(j)
	}
}

func (w *world) leaveReservation(j *job) {
	w.updateJob(root, j, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Reservation{}})
}

// callOperator has somebody read the job's message after a while.
func (w *world) callOperator(j *job) {
	if j.isAttended {
		return
	}
	j.isAttended = true
	w.after(w.between(20*time.Minute, 4*time.Hour), func() {
		j.isAttended = false
		w.attend(j)
	})
}

// attend checks that a job's message names one of its obstacles, and that its remedy removes one. The first clause then has the job
// restart, if there is no other.
func (w *world) attend(j *job) {
	w.lead() // The leader has had no turn in skipped time.
	if w.jobs[j.id] == nil {
		return
	}
	call := w.view.Job(j.id).Status.Intervention
	message := call.GetMessage()
	isSettled := len(j.obstacles) > 0 && w.now.Sub(j.obstaclesSince) > tellWithin
	// The call about an outage stays true while its pause, or a planned wait, puts off the next try.
	isPutOff := w.now.Before(w.view.Job(j.id).Status.NotBefore.AsTime()) || w.isWaitPlanned(j)
	isAboutOutage := call.GetKind() == apiv1.Intervention_KIND_FAILING_STARTS && isPutOff
	if message == "" || !isSettled || isAboutOutage {
		return
	}
	before := w.findObstacles(j)
	isNamed := func(o obstacle) bool {
		return slices.ContainsFunc(o.names, func(name string) bool { return strings.Contains(message, name) })
	}
	if !slices.ContainsFunc(j.obstacles, isNamed) {
		w.violate(tells, j, "the message of job %d does not name the cause", j.id)
	}
	w.tell("an operator attends to job %d", j.id)
	w.counts["calls of an operator"]++
	for _, r := range remedies {
		if strings.Contains(message, r.words) {
			r.apply(w, j, message)
		}
	}
	after := w.findObstacles(j)
	isGone := func(o obstacle) bool { return !slices.ContainsFunc(after, o.isSame) }
	// The operator here takes no nodes from other users' jobs.
	waitsForOthers := func(o obstacle) bool { return o.endsByItself && isNamed(o) }
	// A rule that applies at submission also refuses changes of the job, with a message of its own. Nearly every message
	// names the partition, which says nothing about its admission rules.
	refusesChanges := func(o obstacle) bool { return o.mayNotBind && (!isNamed(o) || o.kind == "admission") }
	switch {
	case slices.ContainsFunc(before, isGone):
		w.counts["remedies that worked"]++
	case len(before) > 0 && !slices.ContainsFunc(before, waitsForOthers) && !slices.ContainsFunc(before, refusesChanges):
		w.violate(tells, j, "the remedy for job %d has not helped", j.id)
	}
}
