package check

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// checkJobsBlamed checks that an attempt ends as user-code only if its program has logged a failure. An ordinary job would not restart
// after such an end.
func checkJobsBlamed(r history.Record) Result {
	result := Result{Property: JobsBlamed, Unit: "failed attempts"}
	events := eventsByJob(r)
	for _, job := range r.Jobs {
		for _, attempt := range job.Attempts {
			if attempt.Failure == "" {
				continue
			}
			result.Checked++
			if attempt.Failure != history.UserCode || countEvents(events[job.ID], attempt, history.Failed) > 0 {
				continue
			}
			result.addViolation("attempt %d of job %d on %v failed as user code at %s (%s), but its program did not fail",
				attempt.Number, job.ID, attempt.Nodes, clock(attempt.End), attempt.Message)
		}
	}
	return result
}

func countEvents(jobEvents []history.Event, attempt history.Attempt, kind history.EventKind) int {
	count := 0
	for _, e := range jobEvents {
		if e.Attempt == attempt.Number && e.Kind == kind {
			count++
		}
	}
	return count
}

// checkNodesCharged checks that a hardware failure is charged to a node only after a fault of that node. Three charges drain a node.
// A power cut of all hosts, a killed supervisor and the faults of other hosts are not the node's.
func checkNodesCharged(r history.Record) Result {
	result := Result{Property: NodesCharged, Unit: "nodes and charges", Checked: len(r.Nodes) + len(r.Charges)}
	for _, charge := range r.Charges {
		from := findFailureTime(r, charge)
		hasOwnFault := slices.ContainsFunc(findRecentFaults(r, from, charge.Time.Add(heartbeatGap)), func(f history.Fault) bool {
			return strikes(f, []string{charge.Node}) && isOfKind(f, powerFaults, pauses, networkFaults, diskFaults, []string{brokenHardware})
		})
		if !hasOwnFault {
			result.addViolation("%s had no fault, but was charged at %s for job %d: %s",
				charge.Node, clock(charge.Time), charge.JobID, charge.Message)
		}
	}
	return result
}

// findFailureTime returns when the attempt that ended with a charge was last seen running. The controllers may learn of that much later.
func findFailureTime(r history.Record, charge history.Charge) time.Time {
	for _, job := range r.Jobs {
		for _, attempt := range job.Attempts {
			if job.ID == charge.JobID && attempt.End.Equal(charge.Time) {
				from, _ := stopPeriod(attempt, eventsByJob(r)[job.ID])
				return from
			}
		}
	}
	return charge.Time
}
