package control

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

// drain says what it would cost to take nodes out of service.
func (a *around) drain(q *apiv1.PlanDrainRequest) (*apiv1.PlanDrainResponse, error) {
	nodes, err := a.named(q.Nodes)
	if err != nil {
		return nil, err
	}
	at := a.now
	if q.Time != nil {
		at = max(at, mirror.Time(q.Time))
	}
	answer := &apiv1.PlanDrainResponse{NodeList: foldNodes(a.v, nodes)}
	before := a.plan()
	lifted := a.liftDeadlines(nodes, answer)
	answer.Running = a.disturbed(nodes, at, lifted)
	idle, free := a.m.View().Emptying(a.now, nodes)
	answer.IdleGpuS = idle
	if free != sched.Never {
		answer.FreeTime = moment(free)
	}
	if at > a.now { // What waits begins later than planned only where it would meet that time.
		for _, d := range answer.Running {
			a.m.View().EndBy(sched.JobID(d.JobId), at)
		}
		a.m.View().TakeOut(a.now, at, nodes)
		answer.Waiting = delays(before, a.plan())
	}
	// Who could go on elsewhere is judged by what is free now.
	for _, d := range answer.Running {
		answer.LostGpuS += d.LostGpuS
		a.m.View().End(sched.JobID(d.JobId))
		if job := a.v.Job(d.JobId); job.Spec.Requeue {
			again := mirror.Job(a.v, job)
			again.Ahead, again.Cleaning, again.Held, again.Draws = true, false, 0, nil // It counts against its limits already.
			a.m.View().SetJob(again)
		}
	}
	a.m.View().TakeOut(a.now, a.now, nodes)
	after := a.plan()
	for _, d := range answer.Running {
		start, planned := after[sched.JobID(d.JobId)]
		d.Moves = planned && start == a.now
	}
	if at == a.now {
		answer.Waiting = delays(before, after)
	}
	return answer, nil
}

// liftDeadlines returns what a drain that lets jobs finish does to the deadlines of nodes, and notes the first that it lifts.
func (a *around) liftDeadlines(ids []sched.NodeID, answer *apiv1.PlanDrainResponse) notices.StopChange {
	var nodes []*apiv1.Node
	for _, id := range ids {
		nodes = append(nodes, a.v.Node(uint32(id)))
	}
	change := notices.DrainWith(nodes, nil)
	for _, n := range nodes {
		old := n.StopDeadline.GetTime()
		isLifted := old != nil && change[n.Number] == nil && mirror.Time(old) > a.now
		if isLifted && (answer.ReplacedDeadline == nil || mirror.Time(old) < mirror.Time(answer.ReplacedDeadline)) {
			answer.ReplacedDeadline = old
		}
	}
	return change
}

// named returns the nodes of a host list, of a block, or below a switch.
func (a *around) named(words string) ([]sched.NodeID, error) {
	refuse := func(sentence string, args ...any) ([]sched.NodeID, error) {
		return nil, &RefusedError{Detail: &apiv1.ErrorDetail{Reason: "NODE_UNKNOWN", Subject: words, Sentence: fmt.Sprintf(sentence, args...)}}
	}
	if area := a.m.View().Within(words); len(area) > 0 {
		return area, nil
	}
	names, err := notation.Expand(words)
	if err != nil || len(names) == 0 {
		return refuse("%q is not a node list, block or switch", words)
	}
	var nodes []sched.NodeID
	for _, name := range names {
		n := a.v.NodeByName(name)
		if n == nil {
			return refuse("there is no node %s, and no block or switch %q", name, words)
		}
		nodes = append(nodes, sched.NodeID(n.Number))
	}
	slices.Sort(nodes)
	return slices.Compact(nodes), nil
}

// disturbed returns the jobs that would still run on nodes at a time, those that lose most first. It puts off their ends in the
// planner's view by the lifted deadlines.
func (a *around) disturbed(nodes []sched.NodeID, at sched.Time, lifted notices.StopChange) []*apiv1.DisturbedJob {
	on := map[uint32][]sched.NodeID{}
	for _, id := range nodes {
		for attempt := range a.v.NodeAttempts(uint32(id)) {
			if liveness.IsLive(attempt) {
				on[attempt.JobId] = append(on[attempt.JobId], id)
			}
		}
	}
	var all []*apiv1.DisturbedJob
	for id, there := range on {
		job := a.v.Job(id)
		attempt := state.CopyAttempt(a.v.Attempt(id, job.Status.Attempt))
		attempt.Notice = lifted.NoticeAfter(a.v, attempt, moment(a.now))
		end := mirror.EndOf(a.v, attempt)
		a.m.View().PutOff(sched.JobID(id), end)
		if end <= at {
			continue
		}
		d := &apiv1.DisturbedJob{JobId: id, NodeList: foldNodes(a.v, there), LostGpuS: uint64(job.Status.NumGpus) * a.lost(job, attempt, at),
			NeverAgain: !job.Spec.Requeue}
		if end != sched.Never {
			d.EndTime = moment(end)
		}
		if n := attempt.Notice; n != nil && mirror.Time(n.Time)+sched.Time(n.LeadS)*1000 == end {
			d.StopMessage = n.Sentence
		}
		all = append(all, d)
	}
	slices.SortFunc(all, func(x, y *apiv1.DisturbedJob) int {
		return cmp.Or(cmp.Compare(y.LostGpuS, x.LostGpuS), cmp.Compare(x.JobId, y.JobId))
	})
	return all
}

// lost is for how many seconds an attempt's work would have to be done again if it were ended at a time: since its newest checkpoint, or since its
// start. Until then it is taken to save as often as it did last.
func (a *around) lost(job *apiv1.Job, attempt *apiv1.Attempt, at sched.Time) uint64 {
	var newest [2]*apiv1.ResumePoint
	if job.Spec.Requeue {
		saves := checkpoint.Candidates(a.v.Ledger(job.Id), job.Spec.Checkpoint)
		for i, save := range saves[:min(len(saves), len(newest))] {
			newest[i] = checkpoint.Point(save)
		}
	}
	lost := checkpoint.LostWork([]*apiv1.Attempt{attempt}, newest[0], time.UnixMilli(int64(at)))
	if at > a.now && newest[0].GetAttempt() == attempt.Number {
		before := attempt.StartTime
		if newest[1].GetAttempt() == attempt.Number {
			before = newest[1].SaveTime
		}
		if every := newest[0].SaveTime.AsTime().Sub(before.AsTime()); every > 0 {
			lost %= every
		}
	}
	return uint64(lost / time.Second)
}

// plan returns when each waiting job begins that begins at once or has a promise.
func (a *around) plan() map[sched.JobID]sched.Time {
	_, d := a.m.View().Forecast(a.now, a.r.c.limits, 0)
	starts := map[sched.JobID]sched.Time{}
	for _, p := range d.Placements {
		starts[p.Job] = a.now
	}
	for _, r := range d.ExpectedStarts() {
		if !r.Further {
			starts[r.Job] = r.Start
		}
	}
	return starts
}

// delays compares the plan with and without nodes.
func delays(before, after map[sched.JobID]sched.Time) []*apiv1.DisturbedJob {
	var all []*apiv1.DisturbedJob
	for id, start := range before {
		later, planned := after[id]
		if start == sched.Never || planned && later <= start {
			continue
		}
		d := &apiv1.DisturbedJob{JobId: uint32(id), Stuck: !planned || later == sched.Never}
		if !d.Stuck {
			d.DelayS = uint64(later-start) / 1000
		}
		all = append(all, d)
	}
	slices.SortFunc(all, func(x, y *apiv1.DisturbedJob) int {
		if x.Stuck != y.Stuck {
			return map[bool]int{true: -1, false: 1}[x.Stuck]
		}
		return cmp.Or(cmp.Compare(y.DelayS, x.DelayS), cmp.Compare(x.JobId, y.JobId))
	})
	return all[:min(len(all), delaysNamed)]
}
