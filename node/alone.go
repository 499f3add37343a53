package node

import (
	"context"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/internal/protofile"
	"github.com/muster-hpc/muster/node/internal/wake"
	"github.com/muster-hpc/muster/node/witness"
	"github.com/muster-hpc/muster/ops/atomicfile"
)

// WitnessFile in the agent's directory has a WitnessRecord.
const WitnessFile = "witness"

// witnessShare is the part of the fence window that supervisors leave their agent to move the deadline, and then have for the witness; a row of
// docs/limits.md. An agent asks again after a third of the window, and may wait for answers for another third at worst.
const witnessShare = 2

// leastHold is the part of the lease for which Syncs are held at least, however short the fence window is; a row of docs/limits.md.
const leastHold = 12

// alone is what the agent knows for the time without a lease. Guarded by Agent.mu, except wake.
type alone struct {
	// wake says that the lease is over, or was never had.
	wake wake.Signal
	// record is what is on disk, too.
	record *nodev1.WitnessRecord
	// since is when this life of the agent began, on the boot-time clock.
	since time.Duration
	// stop ends the questions that are being asked.
	stop context.CancelFunc
	// goesOn: the peers have said that they have no lease either, and that was told.
	goesOn bool
}

// loadWitness reads what an earlier life knew of the other nodes.
func (a *Agent) loadWitness() {
	a.alone.since, a.alone.record = a.boot(), new(nodev1.WitnessRecord)
	if err := protofile.Read(filepath.Join(a.cfg.Dir, WitnessFile), a.alone.record); err != nil {
		a.alone.record = new(nodev1.WitnessRecord) // the next Sync brings it
	}
}

// keepWitness takes in what controllers say of peers and of leases, nil if nothing new. a.mu is held.
func (a *Agent) keepWitness(book *nodev1.PeerBook, settings *apiv1.Settings) {
	if book == nil && (settings.GetLeaseMs() == 0 || settings.GetLeaseMs() == a.alone.record.GetLeaseMs() && settings.GetFenceWindowMs() == a.alone.record.GetFenceWindowMs()) {
		return // nearly every answer; a large cluster's book takes long to compare
	}
	next := &nodev1.WitnessRecord{Book: a.alone.record.GetBook(), LeaseMs: a.alone.record.GetLeaseMs(), FenceWindowMs: a.alone.record.GetFenceWindowMs()}
	if book != nil {
		next.Book = proto.CloneOf(book)
		next.Book.Peers = slices.DeleteFunc(next.Book.Peers, func(p *nodev1.Peer) bool { return p.GetName() == a.cfg.Spec.GetName() })
	}
	if settings.GetLeaseMs() > 0 {
		next.LeaseMs, next.FenceWindowMs = settings.GetLeaseMs(), settings.GetFenceWindowMs()
	}
	if proto.Equal(next, a.alone.record) {
		return
	}
	a.alone.record = next
	data, err := proto.Marshal(next)
	if err == nil {
		err = atomicfile.Write(filepath.Join(a.cfg.Dir, WitnessFile), data, 0o600)
	}
	if err != nil {
		a.log.Warn("the addresses of other nodes could not be written; without the agent, supervisors ask the nodes known before", "err", err)
	}
}

// Lease is what is left of the node's lease, 0 if it has none. It is not known (false) while this life of the agent is too young to tell a lease
// that is over from one that is about to be granted. An agent and a lease keeper give the same answer: the latest lease of either.
func (a *Agent) Lease() (left time.Duration, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	lease := a.recordedLease()
	young := a.lease.end == 0 && (lease == 0 || a.boot()-a.alone.since < lease)
	if young && !a.outage.inherited {
		return 0, false
	}
	shared, _ := a.sharedLease()
	return max(0, max(a.lease.end, shared)-a.boot()), true
}

// stopsItself reports whether anything on the node ends at the lease deadline. a.mu is held.
func (a *Agent) stopsItself() bool {
	for _, at := range a.attempts {
		for _, s := range at.steps {
			if s.record.GetOrder().GetStopsItself() && !s.phase.over() {
				return true
			}
		}
	}
	return false
}

// aloneLoop asks the other nodes whether they have a lease, while this one has none and something here would stop itself.
func (a *Agent) aloneLoop(ctx context.Context) {
	a.mu.Lock()
	window := time.Duration(a.alone.record.GetFenceWindowMs()) * time.Millisecond
	a.mu.Unlock()
	if !a.outage.inherited { // otherwise the deadline may be close
		wake.Sleep(ctx, window/3) // an agent that was started again has a lease in a moment
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.alone.wake:
		}
		for a.askPeers(ctx) {
		}
	}
}

// askPeers asks for at most a fence window, and moves the deadline if the node may go on; false if there is nothing to ask for any more.
func (a *Agent) askPeers(ctx context.Context) (again bool) {
	a.mu.Lock()
	record := a.alone.record
	wanted := !a.leased() && a.stopsItself()
	window := time.Duration(record.GetFenceWindowMs()) * time.Millisecond
	askCtx, cancel := context.WithTimeout(ctx, window)
	a.alone.stop = cancel
	a.mu.Unlock()
	defer cancel()
	if !wanted || window == 0 || ctx.Err() != nil {
		return false
	}
	began := a.boot()
	deadline, ok := witness.GoOn(askCtx, a.cfg.Peers, record.GetBook(), window, a.boot)
	if ok {
		a.goOn(deadline, record.GetBook())
	}
	return wake.Sleep(ctx, window/3-(a.boot()-began))
}

// goOn moves the deadline of what stops itself, because the leader replaces no node now. The lease stays over: nothing is started.
func (a *Agent) goOn(deadline time.Duration, book *nodev1.PeerBook) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.leased() || deadline <= a.lease.deadline || a.superseded() {
		return
	}
	if !a.alone.goesOn {
		a.alone.goesOn = true
		a.log.Warn("so many nodes have no lease that none of them is replaced: work that stops itself goes on until a controller answers",
			"nodes", book.GetNodes(), "limit", book.GetLimit())
	}
	// What was being prepared when the deadline passed is given up all the same: it may have been replaced since.
	lapsed := a.lease.deadline != 0 && a.boot() >= a.lease.deadline
	a.lease.deadline = deadline
	a.publishLease()
	a.pushDeadline(lapsed)
}

// pushDeadline tells the deadline to the supervisors of what stops itself. lapsed: the one before had passed. a.mu is held.
func (a *Agent) pushDeadline(lapsed bool) {
	a.watchDeadline()
	for _, at := range a.attempts {
		for _, s := range at.steps {
			if !s.record.GetOrder().GetStopsItself() || s.phase.over() {
				continue
			}
			if lapsed && s.phase == PhasePreparing && s.end == nil {
				a.lapse(s)
			}
			s.deadline = a.lease.deadline
			s.kick.Notify()
		}
	}
}

// witness adds to a plan whom the supervisor asks when no agent moves its deadline, and that it answers the other nodes of the step. a.mu is held.
func (a *Agent) witness(plan *supervisorv1.StepPlan, order *nodev1.DesiredAttempt) {
	plan.AnswersAlive = len(order.GetSteps()[0].GetTasksPerNode()) > 1
	plan.AliveListen = loopback(a.cfg.Spec.GetTaskAddress())
	window := a.alone.record.GetFenceWindowMs()
	if !order.GetStopsItself() || len(a.cfg.Witness) == 0 || window == 0 {
		return
	}
	share := window / witnessShare
	command := append(slices.Clone(a.cfg.Witness), "--dir", a.cfg.Dir, "--for", strconv.Itoa(int(share*9/10))+"ms")
	plan.Witness = &supervisorv1.Witness{Command: command, BeforeMs: share, TimeoutMs: share}
}
