package sessions

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/confine"
	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// checkInterval bounds the wait for the fencing deadline, because timers do not run on the boot-time clock.
const checkInterval = time.Second

// Errors of Adopt.
var (
	ErrNoJob = errors.New("you have no job on this node; get one with salloc or sbatch first")
	// ErrNoContact may pass with the next Sync.
	ErrNoContact = errors.New("the node cannot confirm your job without a controller; try again later")
)

// Config is the input of a Manager.
type Config struct {
	Node confine.Node
	// Unit is the systemd unit for jobs; nil means the one that this process is in, if any.
	Unit *cgroup.Unit
	// Jobs returns the orders of a user's live jobs by job id. An order is nil if it is not known.
	Jobs func(uid uint32) map[uint32]*nodev1.DesiredAttempt
	// UntilDeadline returns the time until self-fencing jobs must be dead.
	UntilDeadline func() time.Duration
	// PastDelay returns the attempts whose fence delay is over too. It may be nil.
	PastDelay func() []confine.Attempt
	Log       *slog.Logger
}

// Manager has the sessions of one node. It is safe for concurrent use.
type Manager struct {
	Config
	// adopting is held from the choice of a job until the process is in its cgroup.
	adopting sync.Mutex
}

// Adopt moves a process into the user's job with the highest id. Without cgroups it only checks that there is a job.
func (m *Manager) Adopt(ctx context.Context, uid uint32, pid int) error {
	m.adopting.Lock()
	defer m.adopting.Unlock()
	if ctx.Err() != nil { // The caller has left, so the pid may be that of another process by now.
		return ctx.Err()
	}
	jobs := m.Jobs(uid)
	if len(jobs) == 0 {
		return ErrNoJob
	}
	if m.Node.Cgroups == nil {
		return nil
	}
	job := slices.Max(slices.Collect(maps.Keys(jobs)))
	order := jobs[job]
	hasSelfFenced := endsAtDeadline(order) && m.UntilDeadline() <= 0
	if order == nil || hasSelfFenced {
		return ErrNoContact
	}
	if err := m.move(order, pid); err != nil {
		m.Log.Error("a login session cannot join its job and is refused", "job", job, "pid", pid, "err", err)
		return fmt.Errorf("the session cannot join job %d: %w; tell an administrator", job, err)
	}
	m.Log.Info("a login session joined a job", "job", job, "uid", uid, "pid", pid)
	return nil
}

func endsAtDeadline(order *nodev1.DesiredAttempt) bool {
	return order.GetStopsItself() && order.GetFenceDelayMs() == 0
}

func (m *Manager) move(order *nodev1.DesiredAttempt, pid int) error {
	// When the job's memory runs out, the kernel would otherwise kill its largest process, which is usually a task.
	if err := os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("1000"), 0); err != nil {
		return err
	}
	if err := m.leaveScope(pid); err != nil {
		return err
	}
	step := uint32(cgroup.OtherSessionStep)
	if endsAtDeadline(order) {
		step = cgroup.FencedSessionStep
	}
	return m.Node.Attach(order, step, order.GetGpuMask(), pid)
}

// leaveScope takes a process out of its logind scope. In version 1 systemd tracks scopes in a hierarchy of its own, and may move
// their processes back in the others.
func (m *Manager) leaveScope(pid int) error {
	if m.Node.Cgroups.Version() != cgroup.V1 {
		return nil
	}
	if m.Unit != nil {
		return m.Unit.Add(pid)
	}
	unit, err := cgroup.Detection{}.EnclosingUnit()
	if err != nil {
		return err
	}
	return unit.Add(pid)
}

// End kills the sessions of an attempt, and returns the processes that survive.
func (m *Manager) End(ctx context.Context, attempt confine.Attempt) []cgroup.Process {
	var survivors []cgroup.Process
	for _, group := range m.findGroups(attempt) {
		if _, err := group.Destroy(ctx); err != nil {
			survivors = append(survivors, group.Stuck()...)
		}
	}
	return survivors
}

// findGroups waits for an adoption that is under way, and returns the session cgroups of an attempt.
func (m *Manager) findGroups(attempt confine.Attempt) []*cgroup.Group {
	if m.Node.Cgroups == nil {
		return nil
	}
	m.adopting.Lock()
	defer m.adopting.Unlock()
	var groups []*cgroup.Group
	for _, step := range []uint32{cgroup.OtherSessionStep, cgroup.FencedSessionStep} {
		group := m.Node.Cgroups.Find(cgroup.Name{Job: attempt.Job, Attempt: attempt.Number, Step: step, IsStep: true})
		if group.Exists() {
			groups = append(groups, group)
		}
	}
	return groups
}

// Run kills the sessions of self-fencing jobs at the fencing deadline, until ctx ends. Supervisors do that too, but a job need not
// have a step on each of its nodes.
func (m *Manager) Run(ctx context.Context) {
	if m.Node.Cgroups == nil {
		return
	}
	for pause := time.Duration(0); wake.Sleep(ctx, pause); {
		pause = checkInterval
		if left := m.UntilDeadline(); left > 0 {
			pause = min(pause, left)
		} else if err := m.killFenced(); err != nil {
			m.Log.Error("cannot kill the login sessions of self-fencing jobs; retrying", "err", err)
		}
	}
}

func (m *Manager) killFenced() error {
	names, err := m.Node.Cgroups.Names()
	for _, name := range names {
		if name.Step == cgroup.FencedSessionStep {
			err = errors.Join(err, m.Node.Cgroups.Find(name).Kill())
		}
	}
	if m.PastDelay == nil {
		return err
	}
	for _, attempt := range m.PastDelay() {
		for _, group := range m.findGroups(attempt) {
			err = errors.Join(err, group.Kill())
		}
	}
	return err
}
