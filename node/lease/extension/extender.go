package extension

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// keepOpenInterval is the longest pause between calls to a witness. Agents close a connection that is idle for ten minutes.
const keepOpenInterval = 8 * time.Minute

// reopenLeases is the longest time, in leases, from noticing that a connection has ended to calling the witnesses again.
const reopenLeases = 2

// patientLeases is the longest time, in leases, for which work with a fence delay runs before its node calls the witnesses. Such work
// has minutes to open its connections in an outage. The handshakes would slow down the launch of a wide job, and a short job never
// needs them.
const patientLeases = 12

// longestGreetingPause bounds the back-off while a witness does not answer.
const longestGreetingPause = time.Minute

// Caller calls witnesses, on connections that it keeps open.
type Caller interface {
	Extend(ctx context.Context, address string, request *nodev1.ExtendRequest) (*nodev1.ExtendResponse, error)
	// ClosedConnections grows whenever one of them ends.
	ClosedConnections() uint64
}

// Config is the input of an Extender.
type Config struct {
	// Node is this node's name.
	Node   string
	Caller Caller
	// Now is the boot-time clock.
	Now func() time.Duration
	// Register is this node's. It also remembers when the node's own extensions end.
	Register *witness.Register
	// List is what an earlier process saved, or nil. Save stores a list for the next one.
	List *nodev1.WitnessList
	Save func(*nodev1.WitnessList) error
	// Lease returns the node's lease, and whether the node has self-fencing work.
	Lease func() (lease witness.Lease, selfFences bool)
	// IsPatient, unless nil, reports whether all of that work has a fence delay.
	IsPatient func() bool
	// Extend moves the fencing deadline, unless that has passed.
	Extend func(deadline time.Duration)
	Log    *slog.Logger
}

// Extender keeps a node's self-fencing work alive while the node has no lease. It is safe for concurrent use.
type Extender struct {
	cfg     Config
	changed wake.Signal
	// onlyInOutage is as in ExtendRequest.
	onlyInOutage bool
	// calls counts the goroutines that call witnesses.
	calls sync.WaitGroup

	mu      sync.Mutex
	list    *nodev1.WitnessList
	isSaved bool
	// confirmed is nil until the list may be confirmed.
	confirmed *apiv1.Revision
	// answeredAt has the address at which each witness of the list answered last.
	answeredAt map[string]string
}

// New returns an extender that does nothing until Run.
func New(cfg Config) *Extender {
	return &Extender{cfg: cfg, changed: wake.NewSignal(), list: cfg.List, isSaved: true, answeredAt: map[string]string{}}
}

// SetList replaces the witnesses; nil means none.
func (e *Extender) SetList(list *nodev1.WitnessList) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if proto.Equal(list, e.list) {
		return
	}
	e.list, e.confirmed, e.isSaved = list, nil, e.cfg.Save(list) == nil
	clear(e.answeredAt)
	e.changed.Notify()
}

func (e *Extender) currentList() *nodev1.WitnessList {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.list
}

// HasWitnesses reports whether the node asks witnesses instead of polling its peers.
func (e *Extender) HasWitnesses() bool { return len(e.currentList().GetWitnesses()) > 0 }

// IsConnected reports whether the node has witnesses, and each has answered.
func (e *Extender) IsConnected() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.answeredAt) > 0 && len(e.answeredAt) >= len(e.list.GetWitnesses())
}

// Report is for a Sync.
func (e *Extender) Report() *nodev1.WitnessReport {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.isSaved {
		e.isSaved = e.cfg.Save(e.list) == nil
	}
	if e.confirmed == nil && e.list != nil && e.isSaved && e.ownExtensionsHaveEnded() {
		e.confirmed = e.list.GetVersion()
	}
	return &nodev1.WitnessReport{Fingerprint: e.list.GetFingerprint(), Confirmed: e.confirmed}
}

func (e *Extender) ownExtensionsHaveEnded() bool {
	left, err := e.cfg.Register.Inspect(&nodev1.InspectRequest{Node: e.cfg.Node})
	return err == nil && left <= 0
}

// WorkChanged must be called when Config.Lease may begin to report self-fencing work, or the first lease after an expiry.
func (e *Extender) WorkChanged() { e.changed.Notify() }

// Run asks the witnesses whenever that is due, until ctx ends.
func (e *Extender) Run(ctx context.Context) {
	defer e.calls.Wait()
	var connected *nodev1.WitnessList
	var nextKeepOpen, patientUntil time.Duration
	var closed uint64
	stopGreeting := func() {}
	defer func() { stopGreeting() }()
	for ctx.Err() == nil {
		list := e.currentList()
		lease, selfFences := e.cfg.Lease()
		now := e.cfg.Now()
		nextRound := witness.NextRound(list, lease)
		hasSelfFenced := lease.Deadline != 0 && now >= lease.Deadline
		if patientUntil == 0 {
			patientUntil = now + wake.Jitter(patientLeases*lease.Length)
		}
		switch {
		case !selfFences || hasSelfFenced || len(list.GetWitnesses()) == 0:
			stopGreeting()
			e.changed.Wait(ctx)
			patientUntil = 0
		case now >= nextRound:
			e.runRound(ctx, list)
		case now < patientUntil && e.cfg.IsPatient != nil && e.cfg.IsPatient():
			wake.SleepOrWake(ctx, min(nextRound, patientUntil)-now, e.changed)
		case list != connected || now >= nextKeepOpen:
			stopGreeting()
			stopGreeting = e.keepOpen(ctx, list, lease)
			connected, nextKeepOpen = list, now+wake.Jitter(keepOpenInterval)
		case closed != e.cfg.Caller.ClosedConnections():
			closed = e.cfg.Caller.ClosedConnections()
			nextKeepOpen = min(nextKeepOpen, now+wake.Jitter(reopenLeases*lease.Length))
		default:
			wake.SleepOrWake(ctx, min(nextRound, nextKeepOpen)-now, e.changed)
		}
	}
}
