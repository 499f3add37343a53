package summary

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/reserved"
	"github.com/muster-hpc/muster/rpc/internal/privacy"
)

const (
	// restartWindow, shownRestarts and shownNodes keep an answer to one screen.
	restartWindow = 24 * time.Hour
	shownRestarts = 10
	shownNodes    = 3
)

// Scan is the summary of one view, before anything is hidden. It is immutable.
type Scan struct {
	View *fsm.View
	Time time.Time

	nodes        nodeTotals
	restarts     []restart
	failingPools []*apiv1.PoolStatus
}

// restart has as much of its job as privacy.Viewer.Sees needs.
type restart struct {
	job   *apiv1.Job
	entry *queryv1.JobRestart
}

func newScan(view *fsm.View, version string, now time.Time) *Scan {
	shares := map[uint32]*apiv1.ReservedShare{}
	for number, r := range reserved.ByNode(view.Reservations(), now) {
		if node := view.Node(number); node != nil {
			shares[number] = unusedShare(node, r, view.NodeAttempts(number))
		}
	}
	nodes := sumNodes(view.Nodes(), shares, version)
	scan := &Scan{View: view, Time: now, nodes: nodes, failingPools: FindFailingPools(view, now)}
	for job := range view.ScanActiveJobs(0) {
		isInFirstAttempt := job.Status.Attempt == 1 && job.Status.State != apiv1.JobState_JOB_STATE_PENDING && !job.Status.Completing &&
			job.Status.NodeChange == nil
		if job.Status.Attempt == 0 || isInFirstAttempt {
			continue
		}
		kept := view.Job(job.Id) // the scanned record is only borrowed
		for _, entry := range listRestarts(kept, slices.Collect(view.Attempts(job.Id)), now.Add(-restartWindow)) {
			scan.restarts = append(scan.restarts, restart{job: kept, entry: entry})
		}
	}
	slices.SortFunc(scan.restarts, func(a, b restart) int {
		return cmp.Or(b.entry.EndTime.AsTime().Compare(a.entry.EndTime.AsTime()), cmp.Compare(b.entry.JobId, a.entry.JobId))
	})
	return scan
}

// FindFailingPools returns the pools that back off.
func FindFailingPools(view *fsm.View, now time.Time) []*apiv1.PoolStatus {
	var failing []*apiv1.PoolStatus
	for _, pool := range view.Configuration().GetNodePools() {
		if status := pools.Status(view, pool.Name); pools.IsBackingOff(status, now) {
			failing = append(failing, status)
		}
	}
	return failing
}

// listRestarts returns the job's attempts and replica groups that failed after since, newest first.
func listRestarts(job *apiv1.Job, attempts []*apiv1.Attempt, since time.Time) []*queryv1.JobRestart {
	var restarts []*queryv1.JobRestart
	var nextStarted *apiv1.Attempt
	for _, attempt := range slices.Backward(attempts) {
		if isRestarted(attempt) && attempt.EndTime.AsTime().After(since) {
			restarts = append(restarts, &queryv1.JobRestart{
				JobId: job.Id, JobName: job.Spec.GetName(), Attempt: attempt.Number, Failure: attempt.Failure, FaultNode: attempt.FaultNode,
				FaultTime: attempt.FaultTime, EndTime: attempt.EndTime, RestartTime: nextStarted.GetStartTime(), Held: job.Status.GetHeld() != 0,
			})
		}
		for _, change := range slices.Backward(attempt.Membership.GetChanges()) {
			if change.Slot != nil && change.Cause == apiv1.NodeChange_CAUSE_FAILED && change.Time.AsTime().After(since) {
				restarts = append(restarts, &queryv1.JobRestart{
					JobId: job.Id, JobName: job.Spec.GetName(), Attempt: attempt.Number, Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, FaultNode: change.Node,
					FaultTime: change.FaultTime, EndTime: change.Time, RestartTime: cmp.Or(change.RestartTime, nextStarted.GetStartTime()),
				})
			}
		}
		if attempt.StartTime != nil {
			nextStarted = attempt
		}
	}
	return restarts
}

// isRestarted leaves out the attempts that a person has ended.
func isRestarted(attempt *apiv1.Attempt) bool {
	switch attempt.Failure {
	case apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED, apiv1.FailureClass_FAILURE_CLASS_CANCELLED, apiv1.FailureClass_FAILURE_CLASS_REQUEUED:
		return false
	}
	return attempt.Action != apiv1.RecoveryAction_RECOVERY_ACTION_FAIL
}

// For returns what a viewer may see of the scan. The response shares parts with the scan, so only its own fields may be set.
func (s *Scan) For(viewer *privacy.Viewer) *queryv1.GetSummaryResponse {
	response := &queryv1.GetSummaryResponse{
		Nodes: s.nodes.nodes, Gpus: s.nodes.gpus, Cpus: s.nodes.cpus, AgentsOfOtherVersions: s.nodes.otherVersions,
	}
	for _, problem := range s.nodes.problems {
		shown := &queryv1.NodeProblem{Kind: problem.Kind, Count: problem.Count}
		for _, node := range problem.Newest {
			shown.Newest = append(shown.Newest, &queryv1.ProblemNode{Name: node.Name, Reason: viewer.Text(node.Reason), Since: node.Since})
		}
		response.Problems = append(response.Problems, shown)
	}
	for _, status := range s.failingPools {
		response.FailingPools = append(response.FailingPools, viewer.PoolStatus(status))
	}
	for _, restart := range s.restarts {
		if len(response.Restarts) == shownRestarts {
			break
		}
		if viewer.Sees(restart.job) {
			response.Restarts = append(response.Restarts, restart.entry)
		}
	}
	return response
}

const (
	// A scan is reused for lifetimePerCost times as long as it took, so that scans use at most 2 % of one CPU, within these bounds.
	lifetimePerCost = 50
	minLifetime     = time.Second
	maxLifetime     = 10 * time.Second
)

// Cache shares a scan between callers. The zero value is ready.
type Cache struct {
	mu      sync.Mutex
	scan    *Scan
	expires time.Time
}

// Get returns the last scan while it is recent, and otherwise scans view. Callers that come during a scan wait for it.
func (c *Cache) Get(view *fsm.View, version string) *Scan {
	c.mu.Lock()
	defer c.mu.Unlock()
	start := time.Now()
	if start.After(c.expires) {
		c.scan = newScan(view, version, start)
		c.expires = start.Add(min(max(lifetimePerCost*time.Since(start), minLifetime), maxLifetime))
	}
	return c.scan
}
