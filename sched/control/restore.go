package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/restore"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

// Bounds of settling a restore.
const (
	// settlePoll is how often the nodes' reports are compared with the state.
	settlePoll = 200 * time.Millisecond
	// adoptRetry is the pause after a refused adoption, and adoptWait how long adoptions are retried once every node has reported.
	// Devices are free when nodes have confirmed the cleanup of the attempts that the restored state has there, which takes seconds.
	adoptRetry = time.Second
	adoptWait  = 30 * time.Second
	// exitReportWait lets a node repeat the exits that it still has, before its vanished attempts are ended with less detail.
	exitReportWait = time.Second
	// maxSettleProposals bounds the commands in flight, well below the replica's queue.
	maxSettleProposals = 256
)

// inventories has the newest report of each node in this term. Agents repeat them, so a new leader soon has them all.
type inventories struct {
	mu     sync.Mutex
	byNode map[uint32]nodeReport
}

// nodeReport is a node's newest inventory, and when its first one came.
type nodeReport struct {
	*logv1.Inventory
	since time.Time
}

func (i *inventories) put(node uint32, inventory *logv1.Inventory) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.byNode == nil {
		i.byNode = map[uint32]nodeReport{}
	}
	report, known := i.byNode[node]
	if !known {
		report.since = time.Now()
	}
	report.Inventory = inventory
	i.byNode[node] = report
}

func (i *inventories) all() map[uint32]nodeReport {
	i.mu.Lock()
	defer i.mu.Unlock()
	return maps.Clone(i.byNode)
}

func (i *inventories) clear() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.byNode = nil
}

// ReportInventory takes in what a node runs and has run. Once the restore is settled, only what runs counts. Errors: ErrNotLeading.
func (c *Control) ReportInventory(_ context.Context, request *peerv1.ReportInventoryRequest) error {
	r, err := c.current()
	if err != nil {
		return err
	}
	v := c.cfg.Replica.View()
	restore, inventory := records.LastRestore(v), request.GetInventory()
	if restore == nil || restore.Incarnation != inventory.GetIncarnation() || v.Node(request.Node) == nil {
		return nil
	}
	if restore.SettleTime != nil {
		inventory = &logv1.Inventory{Incarnation: inventory.Incarnation, Live: inventory.Live}
	}
	r.rollbackCheck.inventories.put(request.Node, inventory)
	return nil
}

// settlement is what the leader remembers while it settles a restore.
type settlement struct {
	*leaderTerm
	// allReported is since when no node is awaited; zero while one is.
	allReported time.Time
	// refused has the last refusal of each job's adoption.
	refused map[uint32]refusedAdoption
	// explainedBelow is the job id up to which pending reasons were written.
	explainedBelow uint32
}

type refusedAdoption struct {
	at      time.Time
	message string
}

// followRestore is the control loop of a restored cluster.
func (r *leaderTerm) followRestore(ctx context.Context) error {
	if records.LastRestore(r.cfg.Replica.View()) == nil {
		return nil
	}
	r.settleRestore(ctx)
	if ctx.Err() != nil {
		return nil
	}
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() { wake.Supervise(ctx, "restore", r.watchHeldJobs) })
	wake.Supervise(ctx, "restore", r.followLateNodes)
	return nil
}

// settleRestore returns when no restore is open. Until then it adopts what nodes run, and ends what they do not. Once every node has
// reported or is fenced, it holds the jobs that may have run and lets placement resume.
func (r *leaderTerm) settleRestore(ctx context.Context) {
	s := &settlement{leaderTerm: r, refused: map[uint32]refusedAdoption{}}
	defer r.rollbackCheck.inventories.clear()
	defer r.alarm("restore", "")
	for {
		v := r.cfg.Replica.View()
		restore := records.OpenRestore(v)
		if restore == nil {
			return
		}
		s.advance(ctx, &findings{view: v, restore: restore, reports: r.rollbackCheck.inventories.all()})
		if records.OpenRestore(r.cfg.Replica.View()) != nil && !wake.Sleep(ctx, settlePoll) {
			return
		}
	}
}

// advance proposes what the reports so far allow.
func (s *settlement) advance(ctx context.Context, f *findings) {
	if revocations := f.lostRevocations(); len(revocations) > 0 {
		if s.proposeAll(ctx, f.restore, revocations) {
			s.log.Warn("revoked again what the nodes remember as revoked", "revocations", revocations[0].GetRevoke().String())
		}
		return
	}
	vanished, tooEarly := f.vanishedAttempts(time.Now().Add(-exitReportWait))
	adoptions := f.adoptions()
	s.proposeAll(ctx, f.restore, slices.Concat(vanished, s.withoutRecentRefusals(adoptions)))

	if awaited := f.awaitedNodes(); len(awaited) > 0 {
		s.allReported = time.Time{}
		s.alarm("restore", fmt.Sprintf("the state was restored, and no job starts until these nodes have reported: %s. Start their agents, "+
			"or power them off and run `muster nodes fenced NODE --reason TEXT`; if their agents run, see `muster doctor`", foldNames(awaited)))
		s.explainPending(ctx, f.view)
		return
	}
	s.alarm("restore", "the state was restored, and no job starts until the work that the nodes run is adopted")
	if s.allReported.IsZero() {
		s.allReported = time.Now()
	}
	b, waited := liveness.TimingOf(f.view), time.Since(s.allReported)
	stillAdopting := len(adoptions) > 0 && waited < adoptWait
	expectsLateNodes := f.missingLateNodes() > 0 && waited < b.Deadline()
	if len(vanished) > 0 || tooEarly || stillAdopting || expectsLateNodes {
		s.explainPending(ctx, f.view)
		return
	}
	s.finish(ctx, f, adoptions)
}

func (s *settlement) withoutRecentRefusals(adoptions []*logv1.SettleRestore) []*logv1.SettleRestore {
	return slices.DeleteFunc(slices.Clone(adoptions), func(step *logv1.SettleRestore) bool {
		return time.Since(s.refused[step.GetAdopt().Job.Id].at) < adoptRetry
	})
}

// finish holds what may have run and closes the restore. If a command fails, the next round repeats it.
func (s *settlement) finish(ctx context.Context, f *findings, notAdopted []*logv1.SettleRestore) {
	if !s.proposeAll(ctx, f.restore, holdSteps(f.startsToHold())) {
		return
	}
	if !s.proposeAll(ctx, f.restore, f.recommits(s.cfg.Replica.View())) { // the holds have given array elements their own records
		return
	}
	gap := f.describeGaps()
	finish := &logv1.FinishRestore{ReportsComplete: gap == "", GapMessage: gap, JobIdsAbove: f.jobIDsAbove()}
	if !s.proposeAll(ctx, f.restore, []*logv1.SettleRestore{{Step: &logv1.SettleRestore_Finish{Finish: finish}}}) {
		return
	}
	for _, step := range notAdopted {
		id := step.GetAdopt().Job.Id
		s.log.Error("work of a job is not adopted when the restore is settled", "job", id, "why", s.refused[id].message)
	}
	s.log.Info("every node has reported or is fenced; placement resumes", "nodes", len(f.reports), "gaps", gap)
}

func holdSteps(starts []*logv1.PastAttempt) []*logv1.SettleRestore {
	var holds []*logv1.SettleRestore
	for attempts := range slices.Chunk(starts, restore.MaxHoldsPerCommand) {
		holds = append(holds, &logv1.SettleRestore{Step: &logv1.SettleRestore_Hold{Hold: &logv1.HoldStarted{Attempts: attempts}}})
	}
	return holds
}

// proposeAll proposes steps side by side, waits until their outcome is visible, and reports whether all were accepted.
func (s *settlement) proposeAll(ctx context.Context, restore *logv1.Restore, steps []*logv1.SettleRestore) bool {
	results, errs := make([]*logv1.Result, len(steps)), make([]error, len(steps))
	var group errgroup.Group
	group.SetLimit(maxSettleProposals)
	for i, step := range steps {
		step.Incarnation = restore.Incarnation
		group.Go(func() error {
			results[i], errs[i] = s.decide(ctx, &logv1.Command{Op: &logv1.Command_SettleRestore{SettleRestore: step}})
			return nil
		})
	}
	_ = group.Wait() // the errors are in errs
	accepted, index := true, uint64(0)
	for i, step := range steps {
		index = max(index, results[i].GetRevision().GetIndex())
		failure := results[i].GetRefusal().GetSentence()
		if errs[i] != nil {
			failure = errs[i].Error()
		}
		accepted = accepted && failure == ""
		if adopt := step.GetAdopt(); adopt != nil {
			s.refused[adopt.Job.Id] = refusedAdoption{at: time.Now(), message: failure} // steps may be skipped without a refusal
		}
	}
	_, err := s.cfg.Replica.WaitIndex(ctx, index)
	return accepted && err == nil
}

// explainPending gives the next jobs that only wait for the restore that reason.
func (s *settlement) explainPending(ctx context.Context, v *fsm.View) {
	explain, next := &logv1.ExplainJobs{}, s.explainedBelow
	for job := range v.ActiveJobsFrom(s.explainedBelow) {
		if len(explain.Reasons) == explainMost {
			break
		}
		next = job.Id + 1
		if status := job.Status; status.State == apiv1.JobState_JOB_STATE_PENDING && status.Held == 0 && status.Dependency == "" {
			explain.Reasons = append(explain.Reasons, &logv1.JobReason{JobId: job.Id, Reason: apiv1.WaitReason_WAIT_REASON_RESTORE,
				Sentence: "the state was restored, and nodes have yet to report; see `muster cluster status`"})
		}
	}
	if len(explain.Reasons) > 0 {
		if _, err := s.decide(ctx, &logv1.Command{Op: &logv1.Command_ExplainJobs{ExplainJobs: explain}}); err != nil {
			return
		}
	}
	s.explainedBelow = next
}

// describeHeldJobs is the alarm about the jobs that a restore has held; empty if none is held any more.
func describeHeldJobs(v *fsm.View) string {
	held := 0
	for job := range v.PendingJobs() {
		if job.Status.RestoreHold != apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED {
			held++
		}
	}
	if held == 0 {
		return ""
	}
	return fmt.Sprintf("jobs that may have run before the restore are held (%d); see `muster cluster held`", held)
}

// watchHeldJobs keeps that alarm until no job is held. A job that a late node runs is in the alarm of followLateNodes.
func (r *leaderTerm) watchHeldJobs(ctx context.Context) {
	for {
		v, began := r.cfg.Replica.View(), time.Now()
		message := describeHeldJobs(v)
		r.alarm("held after restore", message)
		rest := max(alarmPoll, 100*time.Since(began)) // counting takes at most 1 % of a core
		if (message == "" && !hasCompletingHold(v)) || !wake.Sleep(ctx, rest) {
			return
		}
	}
}

func hasCompletingHold(v *fsm.View) bool {
	for a := range v.LiveAttempts() {
		if v.Job(a.JobId).Status.RestoreHold != apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED {
			return true
		}
	}
	return false
}

// afterRestore delays a control loop until no restore is open: it must not end or purge jobs by what a stale state says of them.
func (r *leaderTerm) afterRestore(loop func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		if !r.awaitSettled(ctx) {
			return nil
		}
		return loop(ctx)
	}
}

// awaitSettled returns when no restore is open; false if ctx has ended first.
func (r *leaderTerm) awaitSettled(ctx context.Context) bool {
	for records.OpenRestore(r.cfg.Replica.View()) != nil {
		if !wake.Sleep(ctx, settlePoll) {
			return false
		}
	}
	return true
}
