package site

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file is the model: what keeps a run from training for an hour, on its fewest nodes and without spares.

// obstacle is one thing that does.
type obstacle struct {
	kind string
	// names are words of which a message must have one, to have named this cause.
	names []string
	// isPlanned is set if a person has ordered the wait, or has given it an end.
	isPlanned bool
	// endsByItself is set for a wait for other jobs and reservations, which all have their limits.
	endsByItself bool
	// mayNotBind is set for a rule that Muster may apply only at submission, and for the last hour of a budget. The run may then start
	// or not, and need not ask for a person while it has another reason to wait.
	mayNotBind bool
}

func (o obstacle) isSame(other obstacle) bool {
	return o.kind == other.kind && slices.Equal(o.names, other.names)
}

func (o obstacle) String() string { return "(" + o.kind + ": " + o.names[0] + ")" }

func (w *world) findObstacles(j *job) []obstacle {
	record := w.view.Job(j.id)
	return slices.Concat(w.obstaclesOfJob(record), w.obstaclesOfAccess(j.team, record.Spec), w.obstaclesOfLimits(j.team, record.Spec),
		w.obstaclesOfNodes(j, record))
}

func (w *world) obstaclesOfJob(j *apiv1.Job) (found []obstacle) {
	switch isByMuster := j.Status.Reason == apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY; {
	case j.Status.Held != 0 && (isByMuster || j.Status.Reason == apiv1.WaitReason_WAIT_REASON_RESERVATION_DELETED):
		found = append(found, obstacle{kind: "held by Muster", names: []string{"release", "reservation"}})
	case j.Status.Held != 0:
		found = append(found, obstacle{kind: "held by a person", names: []string{"held", "release"}, isPlanned: true})
	}
	if j.Spec.BeginTime.AsTime().After(w.now) {
		found = append(found, obstacle{kind: "begin time", names: []string{"no earlier"}, isPlanned: true})
	}
	if j.Status.Dependency != "" {
		found = append(found, obstacle{kind: "dependency", names: []string{"depend", "afterok"}})
	}
	if !j.Spec.Recovery.GetAutoResume() { // Its whole time limit must fit, which this model does not work out.
		found = append(found, obstacle{
			kind: "whole limit", names: []string{"-hours", "reserv", "node", "behind"},
			isPlanned: !w.endOfImminentMaintenance().IsZero(), endsByItself: true, mayNotBind: true,
		})
	}
	if j.Spec.Deadline != nil && j.Spec.Deadline.AsTime().Before(w.now.Add(time.Hour)) {
		// The run may still use the minutes between the end of maintenance and its deadline.
		maintainedUntil := w.endOfImminentMaintenance()
		hasTimeAfterwards := !maintainedUntil.IsZero() && j.Spec.Deadline.AsTime().After(maintainedUntil)
		found = append(found, obstacle{kind: "deadline", names: []string{"deadline"}, mayNotBind: hasTimeAfterwards})
	}
	return found
}

// admits reports whether a pair of lists lets a name pass.
func admits(allowed, denied []string, name string) bool {
	return (len(allowed) == 0 || slices.Contains(allowed, name)) && !slices.Contains(denied, name)
}

func (w *world) obstaclesOfAccess(t *team, spec *apiv1.JobSpec) (found []obstacle) {
	p, nodes := w.view.Partition(mainPartition), spec.Resources.NodesMin
	isAdmitted := nodes >= p.MinNodes && admits(p.AllowAccounts, p.DenyAccounts, t.account) && admits(p.AllowQos, p.DenyQos, t.qos)
	check := func(kind string, holds, mayNotBind bool) {
		if !holds {
			found = append(found, obstacle{kind: kind, names: []string{"partition " + mainPartition}, mayNotBind: mayNotBind})
		}
	}
	check("state", !p.Down, false)
	check("most nodes", p.MaxNodes == 0 || nodes <= p.MaxNodes, false)
	check("most CPUs", p.MaxCpusPerNode == 0, false)
	check("most time", p.MaxTimeS == 0 || spec.TimeLimitS <= p.MaxTimeS, false)
	check("admission", isAdmitted, true)
	if a := quota.AccountOf(w.view, t.account); len(a.Users) == 0 || !slices.Contains(a.Qos, t.qos) {
		found = append(found, obstacle{kind: "access", names: []string{t.account, t.qos}, mayNotBind: true})
	}
	if w.view.Settings().Licenses[slices.Index(w.teams, t)].Count < licenses {
		found = append(found, obstacle{kind: "licence", names: []string{t.license}})
	}
	return found
}

// bound is the value of a limit that just lets a run train for an hour.
type bound struct {
	least uint64
	// isFloor is set if a higher limit is the stricter one.
	isFloor bool
	// perHour is what each further hour takes of a budget; 0 for other limits.
	perHour uint64
}

func (w *world) boundFor(limit protoreflect.Name, spec *apiv1.JobSpec, used tally.Use) bound {
	nodes, minutes := uint64(spec.Resources.NodesMin), uint64(spec.TimeLimitS/60)
	cpus, gpus := nodes*nodeCPUs, nodes*nodeGPUs
	budget := func(used, perHour uint64) bound { return bound{least: used + perHour, perHour: perHour} }
	bounds := map[protoreflect.Name]bound{
		"jobs": {least: 1}, "submitted": {least: 1},
		"nodes": {least: nodes}, "cpus": {least: cpus}, "gpus": {least: gpus}, "memory_mb": {least: nodes * nodeMemoryMB},
		"job_nodes": {least: nodes}, "job_cpus": {least: cpus}, "job_gpus": {least: gpus}, "job_time_s": {least: minutes * 60},
		"node_cpus": {least: nodeCPUs}, "node_gpus": {least: nodeGPUs}, "node_memory_mb": {least: nodeMemoryMB},
		"job_cpu_minutes": budget(0, 60*cpus), "job_gpu_minutes": budget(0, 60*gpus),
		"job_min_nodes": {least: nodes, isFloor: true}, "job_min_cpus": {least: cpus, isFloor: true}, "job_min_gpus": {least: gpus, isFloor: true},
		"cpu_minutes": budget(used.ChargedCPUSeconds/60+1, 60*cpus), "gpu_minutes": budget(used.ChargedGPUSeconds/60+1, 60*gpus),
		"running_cpu_minutes": budget(0, 60*cpus), "running_gpu_minutes": budget(0, 60*gpus),
		"wall_s": budget(used.WallSeconds, 3600),
	}
	b, isKnown := bounds[limit]
	if !isKnown {
		w.t.Fatalf("the model does not know the limit %s", limit)
	}
	return b
}

func (w *world) obstaclesOfLimits(t *team, spec *apiv1.JobSpec) (found []obstacle) {
	account, qos := quota.AccountOf(w.view, t.account), quota.QosOf(w.view, t.qos)
	for _, h := range holders {
		isExceeded, binds := false, false
		(*h.limits(account, qos)).ProtoReflect().Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
			b := w.boundFor(field.Name(), spec, w.view.Sums().Of(h.key(t)))
			isAtSubmission := b.isFloor || field.Name() == "submitted" || field.Name() == "job_time_s"
			isExceeded = isExceeded || b.isFloor && value.Uint() > b.least || !b.isFloor && value.Uint() < b.least
			binds = binds || !isAtSubmission && value.Uint()+b.perHour < b.least
			return true
		})
		if isExceeded {
			found = append(found, obstacle{kind: "limit", names: []string{h.name(t)}, mayNotBind: !binds})
		}
	}
	return found
}

// hindrance says why a run cannot have a node now. The higher ones last longer.
type hindrance int

const (
	none hindrance = iota
	// reserved: maintenance or another reservation has the node within the next hour, or its job ends before such maintenance does.
	reserved
	// busy: another job has it.
	busy
	// unusable: it is dead or drained, or not one that the run may have.
	unusable
)

func (w *world) obstaclesOfNodes(j *job, record *apiv1.Job) []obstacle {
	name := record.Spec.Reservation
	own := w.reservation(name)
	switch {
	case name == "":
	case own == nil || !slices.Contains(own.Users, j.owner.Name) || own.EndTime.AsTime().Before(w.now.Add(time.Hour)):
		causes := []string{name}
		if !w.hasNodes(j, nil, busy) { // No reservation would help, so the lack of nodes is as true a cause.
			causes = append(causes, feature)
		}
		return []obstacle{{kind: "own reservation", names: causes}}
	case own.StartTime.AsTime().After(w.now):
		return []obstacle{{kind: "start of the reservation", names: []string{name}, isPlanned: true}}
	}
	names := []string{"node", "reserv"}
	switch {
	case w.hasNodes(j, own, none) && !w.hasRival(j, record, own):
		return nil
	case w.hasNodes(j, own, none):
		return []obstacle{{kind: "queue", names: append(names, "behind"), endsByItself: true}}
	case w.hasNodes(j, own, reserved):
		return []obstacle{{kind: "reserved nodes", names: append(names, "behind"), isPlanned: true, endsByItself: true}}
	case w.hasNodes(j, own, busy):
		return []obstacle{{kind: "busy nodes", names: append(names, "behind"), endsByItself: true}}
	}
	// The kind changes with each node that returns or becomes suitable, so that a remedy for one of two causes counts.
	usable, suitable := 0, 0
	for _, n := range w.nodes[1:] {
		if w.isSuitable(n) {
			suitable++
		}
		if w.works(n) {
			usable++
		}
	}
	return []obstacle{{kind: fmt.Sprintf("too few nodes, %d work and %d suit", usable, suitable), names: append(names, feature)}}
}

// hasNodes reports whether a run finds its nodes among those that have no worse hindrance than the given one.
func (w *world) hasNodes(j *job, own *apiv1.Reservation, worst hindrance) bool {
	resources := w.view.Job(j.id).Spec.Resources
	replacements := w.countReplaceable(own)
	if resources.Segment > 0 {
		replacements = 0 // A reservation does not choose its replacements by the blocks of its jobs.
	}
	byBlock := map[string]uint32{}
	for _, n := range w.nodes[1:] {
		switch {
		case w.hindranceOf(n, j, own) > worst:
		case own == nil || slices.Contains(own.Nodes, n.number):
			byBlock[n.spec.Block]++
		case replacements > 0 && w.canJoin(n, own):
			replacements--
			byBlock[n.spec.Block]++
		}
	}
	segment, total := cmp.Or(resources.Segment, 1), uint32(0)
	for _, count := range byBlock {
		total += count - count%segment
	}
	return total >= resources.NodesMin
}

func (w *world) works(n *node) bool {
	record := w.view.Node(n.number)
	return !n.isDead && !record.Drain && record.State == apiv1.NodeState_NODE_STATE_UP
}

func (w *world) isSuitable(n *node) bool {
	return slices.Contains(w.view.Node(n.number).Spec.Features, feature) && w.view.PartitionNodes(mainPartition).Has(n.number)
}

func (w *world) hindranceOf(n *node, j *job, own *apiv1.Reservation) hindrance {
	if !w.works(n) || !w.isSuitable(n) {
		return unusable
	}
	for _, r := range w.reservations() { // Maintenance ends the jobs that have the node.
		if r.Maintenance && w.reserves(r, n, w.now.Add(time.Hour)) {
			return reserved
		}
	}
	for _, owner := range w.view.Node(n.number).Owners {
		if other := w.view.Job(uint32(owner >> 32)); other.Id != j.id {
			if end, isLimited := shownEnd(other); isLimited && !end.After(w.endOfImminentMaintenance()) {
				return reserved
			}
			return busy
		}
	}
	for _, r := range w.reservations() {
		if r.Name != own.GetName() && w.reserves(r, n, w.neededUntil(j, r)) {
			return reserved
		}
	}
	return none
}

// endOfImminentMaintenance returns the last end of the maintenance that has a suitable node within the next hour; zero if there is
// none. A run may wait for that end, and meanwhile for the jobs that are over by then.
func (w *world) endOfImminentMaintenance() (last time.Time) {
	for _, r := range w.reservations() {
		isAffected := func(n *node) bool { return w.isSuitable(n) && w.reserves(r, n, w.now.Add(time.Hour)) }
		if _, end := w.occurrence(r); r.Maintenance && slices.ContainsFunc(w.nodes[1:], isAffected) {
			last = latest(last, end)
		}
	}
	return last
}

// neededUntil returns until when a node must be free of a reservation. One that joins a running attempt must be so until the end that
// squeue shows: for the sake of one replica group, the others get no shorter limit.
func (w *world) neededUntil(j *job, r *apiv1.Reservation) time.Time {
	if j.attempt != nil && len(w.view.Attempt(j.id, j.attempt.Number).Membership.GetVacant()) > 0 && !r.Maintenance {
		return latest(j.shownEnd, w.now.Add(time.Hour))
	}
	return w.now.Add(time.Hour)
}

// reserves reports whether a reservation has a node at some time from now until another.
func (w *world) reserves(r *apiv1.Reservation, n *node, until time.Time) bool {
	start, end := w.occurrence(r)
	return start.Before(until) && end.After(w.now) && slices.Contains(r.Nodes, n.number)
}

// countReplaceable returns for how many failed nodes a reservation, which may be nil, is to take others.
func (w *world) countReplaceable(r *apiv1.Reservation) (count int) {
	if r.GetNodeCount() == 0 || r.StaticNodes {
		return 0
	}
	for _, number := range r.Nodes {
		if !w.works(w.nodes[number]) {
			count++
		}
	}
	return count
}

// canJoin reports whether a reservation may have a node from outside until its end.
func (w *world) canJoin(n *node, own *apiv1.Reservation) bool {
	if own.OneBlock && n.spec.Block != w.nodes[own.Nodes[0]].spec.Block {
		return false
	}
	return !slices.ContainsFunc(w.reservations(), func(r *apiv1.Reservation) bool {
		return r.Name != own.Name && !r.Maintenance && w.reserves(r, n, own.EndTime.AsTime())
	})
}

// hasRival reports whether idle nodes may be kept for somebody who comes before the run: an interruption buys no place in the queue.
func (w *world) hasRival(j *job, record *apiv1.Job, own *apiv1.Reservation) bool {
	if own != nil {
		return false
	}
	keepsPlace := record.Status.Ahead || w.attemptOf(record).GetAction() == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
	for other := range w.view.PendingJobs() {
		isEligible := other.Id != j.id && other.Status.Held == 0 && other.Spec.Reservation == ""
		isEqual := other.Status.Partition == mainPartition && (!keepsPlace || other.Status.Restarts > 0)
		if isEligible && (other.Status.Partition == urgentPartition || isEqual) {
			return true
		}
	}
	return false
}
