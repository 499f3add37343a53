package ageing

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/archive"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched/control"
)

const (
	// tick is the resolution of virtual time. What happens in one tick shares log entries, which keeps the test cheap.
	tick = 2 * time.Minute
	// term is the only leader term, so that a leak in the leader's memory adds up.
	term = 1
	// maxRounds bounds the leader's decisions in one tick.
	maxRounds = 1000
	// maxEntryCommands is how many commands share a log entry.
	maxEntryCommands = 256
)

// Events that the test counts.
const (
	eventArchived = "archived jobs"
	eventRepeated = "submissions answered by an idempotency key"
	eventResumed  = "attempts resumed from a checkpoint"
	eventBooted   = "machines booted in the pool"
	eventReserved = "attempts in a reservation"
)

var (
	epoch      = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	controller = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: "c1"}
	root       = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: "root"}
)

// world is a cluster in virtual time. Unlike that of sched/simulate it keeps nothing about finished jobs, so its heap can be judged.
type world struct {
	t       *testing.T
	rng     *rand.Rand
	elapsed time.Duration
	agenda  map[time.Duration][]func()
	events  map[string]int

	machine  *fsm.Machine
	leader   *control.Manual
	view     *fsm.View
	index    uint64
	proposed []proposal

	nodes map[uint32]*node // by number
	// attempts has what the nodes have done about each attempt that has not ended.
	attempts map[attemptKey]attemptProgress
	// serial makes names, keys and secrets unique.
	serial int
}

type proposal struct {
	command *logv1.Command
	// then takes the result. If it is nil, a refusal fails the test.
	then func(*logv1.Result)
}

func newWorld(t *testing.T) *world {
	w := &world{
		t: t, rng: rand.New(rand.NewPCG(1, 1)), agenda: map[time.Duration][]func(){}, events: map[string]int{},
		machine: fsm.New(), leader: control.NewManual(controller.Name, term, epoch, control.Faults{}),
		nodes: map[uint32]*node{}, attempts: map[attemptKey]attemptProgress{},
	}
	w.view = w.machine.Publish()
	w.propose(controller, &logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{
		Incarnation: 1, ClusterId: "ageing", Configuration: configuration(), DefaultUserLimits: true,
	}}}, nil)
	w.commit()
	w.startNodes()
	w.startUsers()
	w.every(6*time.Minute, w.charge)
	w.every(10*time.Minute, w.archive)
	w.every(time.Hour, w.pruneBlobs)
	w.commit()
	return w
}

// configuration leaves every retention at its default.
func configuration() *apiv1.Configuration {
	return &apiv1.Configuration{
		ClusterName: "ageing",
		Partitions: []*apiv1.Partition{
			{Name: "cpu", Nodes: "cpu[1-16]", IsDefault: true},
			{Name: "gpu", Nodes: "gpu[1-24]"},
			{Name: "urgent", Nodes: "gpu[1-24]", PriorityTier: 10},
			{Name: "cloud", Nodes: poolConfig.Nodes},
		},
		NodePools: []*apiv1.NodePool{poolConfig},
		Settings: &apiv1.Settings{
			EnforceAccounts: true, PreemptMode: apiv1.PreemptMode_PREEMPT_MODE_REQUEUE,
			Priority: &apiv1.PrioritySettings{AgeWeight: 1000, FairShareWeight: 1000},
		},
	}
}

func (w *world) now() time.Time { return epoch.Add(w.elapsed) }

// after runs do in a later tick.
func (w *world) after(d time.Duration, do func()) {
	at := w.elapsed + max(tick, d.Truncate(tick))
	w.agenda[at] = append(w.agenda[at], do)
}

func (w *world) every(period time.Duration, do func()) {
	w.after(period, func() {
		do()
		w.every(period, do)
	})
}

func (w *world) uniqueName(prefix string) string {
	w.serial++
	return fmt.Sprintf("%s-%08d", prefix, w.serial)
}

// advance runs the next tick, until the leader has nothing left to decide.
func (w *world) advance() {
	w.elapsed += tick
	for _, do := range w.agenda[w.elapsed] {
		do()
	}
	delete(w.agenda, w.elapsed)
	for range maxRounds {
		w.commit()
		w.lead()
		if len(w.proposed) == 0 {
			return
		}
	}
	w.t.Fatalf("after %v the leader's decisions do not converge: %v", w.elapsed, w.proposed[0].command)
}

func (w *world) propose(who *apiv1.Principal, command *logv1.Command, then func(*logv1.Result)) {
	command.Principal = who
	w.proposed = append(w.proposed, proposal{command, then})
}

// mayBeRefused takes the result of a command that can lose a race.
func mayBeRefused(*logv1.Result) {}

func (w *world) requireAccepted(command *logv1.Command, result *logv1.Result) {
	if result.Refusal != nil || len(result.Refusals) > 0 {
		w.t.Fatalf("after %v a command was refused: %v\n%v", w.elapsed, result, command)
	}
}

// commit applies what was proposed, and what the nodes propose in response.
func (w *world) commit() {
	for len(w.proposed) > 0 {
		proposed, before := w.proposed, w.view.Revision()
		w.proposed = nil
		for entry := range slices.Chunk(proposed, maxEntryCommands) {
			w.apply(entry)
		}
		w.view = w.machine.Publish()
		if before != nil {
			w.followChanges(before)
		}
	}
}

func (w *world) apply(entry []proposal) {
	batch, stamp := &logv1.Batch{}, timestamppb.New(w.now())
	for _, p := range entry {
		p.command.Level, p.command.ProposedAt = max(1, fsm.LevelOf(p.command)), stamp
		batch.Commands = append(batch.Commands, p.command)
	}
	encoded, err := proto.Marshal(batch)
	check(w.t, err)
	w.index++
	results, err := w.machine.Apply(w.index, term, encoded)
	check(w.t, err)
	for i, p := range entry {
		if p.then == nil {
			w.requireAccepted(p.command, results[i])
		} else {
			p.then(results[i])
		}
	}
}

// lead proposes the leader's next decisions.
func (w *world) lead() {
	for _, command := range w.leader.Start(w.view, w.now()) {
		w.propose(controller, command, mayBeRefused)
	}
	if len(w.proposed) > 0 {
		return
	}
	for _, command := range w.leader.Plan(w.view, w.now()) {
		w.propose(controller, command, func(result *logv1.Result) {
			if place := command.GetPlace(); place != nil {
				w.leader.Placed(place.JobId, result.Refusal != nil, false, w.now())
			}
		})
	}
	if len(w.proposed) == 0 {
		w.leadPool()
	}
}

func (w *world) charge() {
	command, _ := w.leader.Charge()
	w.propose(controller, command, nil)
}

// pruneBlobs is the leader's expiry in a cluster that archives: finished jobs are left to the archiver.
func (w *world) pruneBlobs() {
	for _, command := range w.leader.Expire(w.view, w.now()) {
		command.GetPrune().JobIds = nil
		w.propose(controller, command, nil)
	}
}

// archive stands in for ops/archive, which reads the real clock. It follows docs/operator/history.md: a job moves after archive_after_s,
// or after finished_job_retention_s if it has checkpoints.
func (w *world) archive() {
	w.commit()
	retention := time.Duration(w.view.Settings().FinishedJobRetentionS) * time.Second
	batch := &logv1.OpenBatch{}
	for job := range w.view.ScanEndedJobs(0) {
		age := w.now().Sub(job.Status.EndTime.AsTime())
		isDue := age > retention || (age > archive.ArchiveDelay(w.view) && w.view.LedgerRecord(job.Id) == nil)
		if isDue && archive.MayLeaveState(w.view, job) && len(batch.JobIds) < archive.MaxBatchJobs {
			batch.JobIds = append(batch.JobIds, job.Id)
		}
	}
	w.propose(controller, &logv1.Command{Op: &logv1.Command_OpenBatch{OpenBatch: batch}}, nil)
	w.commit()
	release := &logv1.Command{Op: &logv1.Command_ReleaseBatch{ReleaseBatch: &logv1.ReleaseBatch{Batch: w.view.Archive().GetOpen().GetBatch()}}}
	w.propose(controller, release, func(result *logv1.Result) {
		w.requireAccepted(release, result)
		w.events[eventArchived] += len(result.JobIds)
	})
}
