package readiness

import (
	"context"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

const (
	// These are the pauses between probes. Others wait for a replica that is not ready, but a command costs a process each time.
	waitingPause, waitingCommandPause, readyPause = 250 * time.Millisecond, time.Second, 2 * time.Second
	// probeTimeout and maxFailures keep the address of a server that is merely busy.
	probeTimeout = 10 * time.Second
	maxFailures  = 3
	// quietStart is for how long the failures of a new replica are not worth a report.
	quietStart = 5 * time.Second
)

// Config connects a Prober to its agent.
type Config struct {
	// Host is the node's task address.
	Host string

	// These may block or take Agent.mu.

	// Append puts a report into the journal; false if the context ended before.
	Append func(context.Context, *logv1.TaskReport) (id uint64, ok bool)
	// Steps returns a job's step if it runs.
	Steps func(job uint32, step *uint32) []usage.Step
	// Attach moves a process into a job's cgroup; nil on a node without cgroups.
	Attach func(order *nodev1.DesiredAttempt, pid int) error

	// These return at once.

	// StepDir is the directory of the step in a StepRecord's order.
	StepDir func(*nodev1.DesiredAttempt) string
	// Sync asks for a Sync.
	Sync func()
	// Spawn starts a goroutine for which the agent waits.
	Spawn func(func())
}

// Prober probes the replicas of one node. It is safe for concurrent use.
type Prober struct {
	cfg Config
	// attaching keeps the calls of Config.Attach apart.
	attaching sync.Mutex

	mu       sync.Mutex
	attempts map[string]*attempt
}

// attempt has the probes of one attempt.
type attempt struct {
	// incarnation is that of the cluster to which they report.
	incarnation uint64
	// stops ends the probing of each step.
	stops map[uint32]context.CancelFunc
	// running also counts the probes that were told to stop.
	running sync.WaitGroup
}

// stopAllBut takes a set of steps, which may be nil.
func (a *attempt) stopAllBut(kept map[uint32]*nodev1.StepRecord) {
	for id, stop := range a.stops {
		if kept[id] == nil {
			stop()
			delete(a.stops, id)
		}
	}
}

// New returns a Prober that knows no attempt.
func New(cfg Config) *Prober { return &Prober{cfg: cfg, attempts: map[string]*attempt{}} }

// Hook returns the Prober's row in the agent's list.
func (p *Prober) Hook() hook.Hook {
	return hook.Hook{Ordered: p.tend, Ending: func(at hook.Attempt) { p.stop(at.Name) }, BeforeCleanup: p.forget}
}

// Retell has the present state of every replica reported again, because the controllers have lost reports.
func (p *Prober) Retell() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range p.attempts {
		a.stopAllBut(nil)
	}
}

// findProbed returns the steps that are to be probed now, by id.
func findProbed(at hook.Attempt) map[uint32]*nodev1.StepRecord {
	if suspension.Holds(at.Order.GetSuspension()) {
		return nil
	}
	probed := map[uint32]*nodev1.StepRecord{}
	for _, record := range at.Running {
		if record.GetServicePort() != 0 && record.Order.Steps[0].GetNodeIndex() == 0 {
			probed[workorder.StepID(record.Order)] = record
		}
	}
	return probed
}

func (p *Prober) tend(ctx context.Context, at hook.Attempt) {
	if len(at.Order.GetJob().GetSpec().GetRoles()) == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	a, probed := p.attempts[at.Name], findProbed(at)
	if a == nil {
		a = &attempt{stops: map[uint32]context.CancelFunc{}}
		p.attempts[at.Name] = a
	}
	if a.incarnation != at.Incarnation {
		a.incarnation = at.Incarnation
		a.stopAllBut(nil)
	}
	a.stopAllBut(probed)
	for id, record := range probed {
		if a.stops[id] != nil {
			continue
		}
		r := &replica{
			prober: p, order: at.Order, step: id, dir: p.cfg.StepDir(record.Order), port: record.ServicePort,
			probe: environ.RoleOf(at.Order, record.Order.Steps[0]).GetProbe(),
		}
		ctx, stop := context.WithCancel(ctx)
		a.stops[id] = stop
		a.running.Add(1)
		p.cfg.Spawn(func() {
			defer a.running.Done()
			r.follow(ctx)
		})
	}
}

// stop returns the attempt whose probes it has told to stop; nil if it knows none.
func (p *Prober) stop(name string) *attempt {
	p.mu.Lock()
	defer p.mu.Unlock()
	a := p.attempts[name]
	if a != nil {
		a.stopAllBut(nil)
	}
	return a
}

// forget waits for the probes, so that no command enters a cgroup that is being removed. One that cannot be killed is left to the cleanup.
func (p *Prober) forget(ctx context.Context, at hook.Attempt) {
	a := p.stop(at.Name)
	if a == nil {
		return
	}
	stopped := wake.NewSignal()
	p.cfg.Spawn(func() {
		a.running.Wait()
		stopped.Notify()
	})
	wake.SleepOrWake(ctx, probeTimeout, stopped)
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.attempts, at.Name)
}

// replica is one step that is probed. Its goroutine owns it.
type replica struct {
	prober     *Prober
	order      *nodev1.DesiredAttempt
	step, port uint32
	dir        string
	// probe is nil if the replica is ready as soon as it runs.
	probe *apiv1.Probe
}

// follow probes until ctx ends.
func (r *replica) follow(ctx context.Context) {
	if r.probe.GetKind() == nil {
		r.report(ctx, nil)
		return
	}
	var state verdict
	for began := time.Now(); ; {
		err := r.check(ctx)
		if ctx.Err() != nil {
			return
		}
		if state.take(err == nil, time.Since(began)) {
			r.report(ctx, err)
		}
		if !wake.Sleep(ctx, r.choosePause(state)) {
			return
		}
	}
}

func (r *replica) choosePause(state verdict) time.Duration {
	switch {
	case state.isReady:
		return readyPause
	case r.probe.GetCommand() != "":
		return waitingCommandPause
	default:
		return waitingPause
	}
}

func (r *replica) report(ctx context.Context, failure error) {
	readiness := &logv1.Readiness{StepId: r.step, IsReady: failure == nil, Port: r.port}
	if failure != nil {
		readiness.Message = outcome.Clip(failure.Error())
	}
	r.prober.cfg.Append(ctx, &logv1.TaskReport{
		JobId: r.order.GetJob().GetId(), Fence: r.order.GetFence(), Event: &logv1.TaskReport_Readiness{Readiness: readiness},
	})
	r.prober.cfg.Sync()
}

// verdict is what the controllers have been told of a replica.
type verdict struct {
	isTold, isReady bool
	// failures counts those in a row.
	failures int
}

// take takes in the result of a probe, some time after the first one, and reports whether the controllers must hear of it.
func (v *verdict) take(hasPassed bool, age time.Duration) (isNews bool) {
	v.failures++
	if hasPassed {
		v.failures = 0
	}
	isCertain := hasPassed || v.failures >= maxFailures && (v.isTold || age >= quietStart)
	if !isCertain || v.isTold && v.isReady == hasPassed {
		return false
	}
	v.isTold, v.isReady = true, hasPassed
	return true
}
