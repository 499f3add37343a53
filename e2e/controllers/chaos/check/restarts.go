package check

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

const (
	// faultAftermath is how long after its repair a fault can still stop a rank: lease (10 s), fence window (5 s) and kill grace
	// (2 s), with a margin.
	faultAftermath = 20 * time.Second
	// heartbeatGap is how long after its last line a rank may still have been alive, on a busy machine.
	heartbeatGap = 5 * time.Second
	// The causes of the notices that an elastic job gets for its own sake.
	resizeNotice, drainNotice = "RESIZE", "DRAIN"
)

// checkRestartsCaused checks G3: an attempt fails only by itself, on request, by a rightful preemption or resize, or if a fault explains it.
func checkRestartsCaused(r history.Record) Result {
	result := Result{Property: RestartsCaused}
	events, resizes := eventsByJob(r), 0
	for _, job := range r.Jobs {
		if job.Role == replicasRole { // The other group may stop without an end of the attempt.
			events[job.ID] = slices.DeleteFunc(events[job.ID], func(e history.Event) bool { return e.Rank != 0 })
		}
		for i, attempt := range job.Attempts {
			result.Checked++
			if i > 0 && len(attempt.Nodes) != len(job.Attempts[i-1].Nodes) {
				resizes++
			}
			isLast := i == len(job.Attempts)-1
			isRequested := slices.ContainsFunc(job.Restarts, func(r history.Restart) bool { return r.Attempt == attempt.Number })
			if isLast && attempt.Failure == "" || isRequested && attempt.Failure == history.Requeued {
				continue
			}
			if attempt.Failure == history.Preemption {
				if !mayPreempt(r, attempt.PreemptedBy) && !mayMove(job, attempt) {
					result.addViolation("attempt %d of job %d was preempted for job %d, which may not preempt", attempt.Number, job.ID, attempt.PreemptedBy)
				}
				continue
			}
			from, to := stopPeriod(attempt, events[job.ID])
			message := fmt.Sprintf("attempt %d of job %d on %v stopped at %s (%s: %s)",
				attempt.Number, job.ID, attempt.Nodes, clock(to), attempt.Failure, attempt.Message)
			to = to.Add(heartbeatGap)
			recent := findRecentFaults(r, from, to)
			hasProgramFailed := countEvents(events[job.ID], attempt, history.Failed) > 0
			if !hasProgramFailed && !isExplained(r, attempt, recent, from, to) {
				result.addViolation("%s, and no fault explains that", message)
			}
		}
	}
	result.Unit = fmt.Sprintf("attempts, %d of them at a new size", resizes)
	return result
}

// mayMove reports whether an elastic job stopped in order to grow, or to leave a drained node.
func mayMove(job history.Job, attempt history.Attempt) bool {
	canGrow := len(attempt.Nodes) < job.ElasticUpTo
	return attempt.Notice == resizeNotice && canGrow || attempt.Notice == drainNotice && job.ElasticUpTo > 0
}

// findRecentFaults returns the faults that can have had an effect in a period.
func findRecentFaults(r history.Record, from, to time.Time) []history.Fault {
	return slices.DeleteFunc(slices.Clone(r.Faults), func(f history.Fault) bool {
		return !isActive(f, from.Add(-faultAftermath), to) || isOfKind(f, harmlessFaults)
	})
}

func mayPreempt(r history.Record, id uint32) bool {
	return slices.ContainsFunc(r.Jobs, func(job history.Job) bool {
		return job.ID == id && (job.Role == history.Urgent || job.Role == history.Reserved)
	})
}

// stopPeriod returns the period in which an attempt failed. It ends when the first rank was interrupted, so a later fault explains
// nothing. A rank that never logged or that finished does not show when its node failed, and only Muster knows the end.
func stopPeriod(attempt history.Attempt, events []history.Event) (from, to time.Time) {
	lastOfRank := map[int]history.Event{}
	for _, e := range events {
		if e.Attempt == attempt.Number {
			lastOfRank[e.Rank] = e
		}
	}
	var lastLines, interruptions []time.Time
	for _, e := range lastOfRank {
		lastLines = append(lastLines, e.Time)
		if e.Kind != history.Finished {
			interruptions = append(interruptions, e.Time)
		}
	}
	from, to = attempt.Start, attempt.End
	if len(lastOfRank) == len(attempt.Nodes) {
		from = slices.MinFunc(lastLines, time.Time.Compare)
	}
	if len(interruptions) > 0 {
		to = slices.MinFunc(interruptions, time.Time.Compare)
	}
	return from, to
}

// isExplained reports whether recent faults may have ended an attempt in a period. These may:
//   - a loss of power or of a supervisor, a pause, or a fault of the hardware, the network or the disk on one of its nodes;
//   - a mild one of those only together with another fault;
//   - an outage of the controllers while a fault silences a node, because a silent peer counts as having a lease.
//
// The power fence explains nothing by itself, because Muster decides to call it. Nor does a fault of the agent, which
// leaves the node to its lease keeper.
func isExplained(r history.Record, attempt history.Attempt, recent []history.Fault, from, to time.Time) bool {
	isNodeSilent := false
	for _, f := range recent {
		if strikes(f, r.Nodes) && !isOfKind(f, releaseChanges) && f.Kind != lostSupervisor && f.Kind != brokenHardware {
			isNodeSilent = true
		}
		if !strikes(f, attempt.Nodes) {
			continue
		}
		hasCompany := slices.ContainsFunc(recent, func(other history.Fault) bool {
			return other.Kind != powerFence && !other.Start.Equal(f.Start)
		})
		switch {
		case isOfKind(f, powerFaults, []string{powerCut}) && isActive(f, from, to), f.Kind == lostSupervisor, f.Kind == brokenHardware:
			return true
		case isOfKind(f, pauses, networkFaults, diskFaults) && (!f.IsMild || hasCompany):
			return true
		}
	}
	return isNodeSilent && mayStopGrants(recent, r.Controllers)
}

// mayStopGrants reports whether the faults may keep the controllers from granting leases. The plain loss of a minority may not.
// One controller that is only degraded may, because it can stay the leader.
func mayStopGrants(faults []history.Fault, controllers []string) bool {
	lost := 0
	if slices.ContainsFunc(faults, func(f history.Fault) bool { return isOfKind(f, releaseChanges) }) {
		lost++
	}
	for _, controller := range controllers {
		isLost := false
		for _, f := range faults {
			if !strikes(f, []string{controller}) || isOfKind(f, releaseChanges) {
				continue
			}
			isIsolation := f.Kind == "partition" && !f.IsMild
			if isOfKind(f, networkFaults, diskFaults) && !isIsolation {
				return true
			}
			isLost = true
		}
		if isLost {
			lost++
		}
	}
	return lost > len(controllers)/2
}
