package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/power"
	"github.com/muster-hpc/muster/fsm/parts/restore"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Bounds of what follows a settled restore.
const (
	// latePoll is how often the reports of late nodes are looked at.
	latePoll = 500 * time.Millisecond
	// lateReportLife is how long a report is kept whose node has no condition to go with it. The condition travels separately.
	lateReportLife = time.Minute
	// maxNamedJobs bounds the jobs that an alarm names, so that it fits on one line.
	maxNamedJobs = 10
	// maxSuspendedPerCommand keeps a release well within a log entry.
	maxSuspendedPerCommand = 1000
)

// ofNodes returns the reports of some nodes, and forgets the old ones of other nodes.
func (i *inventories) ofNodes(nodes []*apiv1.Node) map[uint32]nodeReport {
	i.mu.Lock()
	defer i.mu.Unlock()
	reports := map[uint32]nodeReport{}
	for _, n := range nodes {
		if report, reported := i.byNode[n.Number]; reported {
			reports[n.Number] = report
		}
	}
	maps.DeleteFunc(i.byNode, func(number uint32, report nodeReport) bool {
		return reports[number].Inventory == nil && time.Since(report.since) > lateReportLife
	})
	return reports
}

// followLateNodes runs from the end of a restore until ctx ends: a node that the restored state does not know may report at any time.
func (r *leaderTerm) followLateNodes(ctx context.Context) {
	s := &settlement{leaderTerm: r, refused: map[uint32]refusedAdoption{}}
	for machinesInDoubt := true; ; {
		v := r.cfg.Replica.View()
		s.adoptLateWork(ctx, v)
		machinesInDoubt = machinesInDoubt && r.tendLostMachines(ctx, v)
		if !wake.Sleep(ctx, latePoll) {
			return
		}
	}
}

// adoptLateWork adopts the attempts of which all nodes have reported, and holds the waiting jobs of the others.
func (s *settlement) adoptLateWork(ctx context.Context, v *fsm.View) {
	nodes := records.NodesAwaitingAdoption(v)
	f := &findings{view: v, restore: records.LastRestore(v), reports: s.rollbackCheck.inventories.ofNodes(nodes)}
	holds := slices.DeleteFunc(f.startsToHold(), func(start *logv1.PastAttempt) bool {
		isHeld := restore.JobToHold(v, start).Status.RestoreHold == apiv1.RestoreHold_RESTORE_HOLD_STARTED
		return isHeld || restore.LateAdoptionObstacle(v, start) != ""
	})
	if len(holds) > 0 {
		s.proposeAll(ctx, f.restore, holdSteps(holds))
	}
	if adoptions := s.withoutRecentRefusals(f.adoptions()); len(adoptions) > 0 {
		s.proposeAll(ctx, f.restore, adoptions)
	}
	if recommits := f.recommits(s.cfg.Replica.View()); len(recommits) > 0 {
		s.proposeAll(ctx, f.restore, recommits)
	}
	s.alarm("late adoption", s.describeLateWork(f, nodes))
}

// describeLateWork is the alarm about work that nodes keep for adoption; empty if there is none.
func (s *settlement) describeLateWork(f *findings, nodes []*apiv1.Node) string {
	causes, causeOf := map[uint32]string{}, map[placementKey]string{}
	var names []string
	var deadline time.Time
	for _, n := range nodes {
		for _, live := range f.reports[n.Number].GetLive() {
			cause, isKnown := causeOf[keyOfPast(live.Attempt)]
			if !isKnown {
				cause = s.whyNotAdopted(f, live)
				causeOf[keyOfPast(live.Attempt)] = cause
			}
			if cause == "" {
				continue
			}
			causes[live.Attempt.GetJobId()], names = cause, append(names, n.Spec.Name)
			if ends := adoption.Find(n).Expires.AsTime(); deadline.IsZero() || ends.Before(deadline) {
				deadline = ends
			}
		}
	}
	if len(causes) == 0 {
		return ""
	}
	var named []string
	for _, job := range slices.Sorted(maps.Keys(causes))[:min(len(causes), maxNamedJobs)] {
		named = append(named, causes[job])
	}
	return fmt.Sprintf("jobs from before the restore (%d) run on %s and are not adopted; those nodes take no new work, and end the jobs from %s: %s. "+
		"If the report of a node is missing, %s there", len(causes), foldNames(slices.Compact(names)), deadline.Format(time.RFC3339), strings.Join(named, "; "), pointRemedy)
}

const pointRemedy = "set `controllers` in /etc/muster/agent.yaml and run `muster host restart`"

// whyNotAdopted says what the adoption of an attempt waits for; empty if nothing is known to be in its way.
func (s *settlement) whyNotAdopted(f *findings, live *logv1.LiveAttempt) string {
	job := live.GetAttempt().GetJobId()
	if restore.LateAdoptionObstacle(f.view, live.GetAttempt()) != "" {
		return "" // it is adopted, or its nodes are told to end it
	}
	names, _ := notation.Expand(live.NodeList) // a malformed list names no node
	missing := slices.DeleteFunc(names, func(name string) bool {
		return slices.ContainsFunc(f.reports[f.view.NodeByName(name).GetNumber()].GetLive(), func(part *logv1.LiveAttempt) bool {
			return keyOfPast(part.Attempt) == keyOfPast(live.Attempt)
		})
	})
	if len(missing) > 0 {
		return fmt.Sprintf("job %d waits for the report of %s", job, foldNames(missing))
	}
	return s.refused[job].message
}

// tendLostMachines keeps the alarm about the machines that pools may have from before the restore, and suspends them at the deadline.
// It reports whether any is left.
func (r *leaderTerm) tendLostMachines(ctx context.Context, v *fsm.View) bool {
	var names []string
	var numbers []uint32
	for _, pool := range v.Configuration().GetNodePools() {
		for n := range v.PoolNodes(pool.Name) {
			if power.MayHaveLostMachine(v, n) {
				names, numbers = append(names, n.Spec.Name), append(numbers, n.Number)
			}
		}
	}
	if len(names) == 0 {
		r.alarm("lost machines", "")
		return false
	}
	deadline := power.LostMachineDeadline(v)
	r.alarm("lost machines", fmt.Sprintf("pools may have started machines for %s after the restored state; those that have not reported by %s "+
		"are suspended, and until then no job requests these nodes. On each such machine, %s. For the other nodes, run `muster pools down NODES`",
		foldNames(names), deadline.Format(time.RFC3339), pointRemedy))
	if now(v).Before(deadline) {
		return true
	}
	for batch := range slices.Chunk(numbers, maxSuspendedPerCommand) {
		release := &logv1.ChangePower_Release{Release: &logv1.ReleasePower{Cause: apiv1.PowerCause_POWER_CAUSE_IDLE}}
		if _, err := r.decide(ctx, &logv1.Command{Op: &logv1.Command_ChangePower{ChangePower: &logv1.ChangePower{Nodes: batch, Step: release}}}); err != nil {
			break // the next round repeats it
		}
	}
	return true
}
