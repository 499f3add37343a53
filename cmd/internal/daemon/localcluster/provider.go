package localcluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// providerDirVariable tells a controller the directory of the local cluster that it belongs to.
const providerDirVariable = "MUSTER_LOCAL_PROVIDER_DIR"

// localProvider runs in a controller. Its machines are agents that dev.json records like those of other nodes, so they
// outlive the controller and the commands of `muster dev` reach them.
type localProvider struct {
	dir  string
	pool *apiv1.NodePool
}

// NewProvider returns the provider of a pool of local processes. It fails unless `muster dev` started this program.
func NewProvider(pool *apiv1.NodePool) (provider.Lister, error) {
	dir := os.Getenv(providerDirVariable)
	if dir == "" {
		return nil, fmt.Errorf("pool %s has the provider local, which works only under `muster dev`: use programs or kubernetes", pool.GetName())
	}
	dir, err := Absolute(dir)
	if err != nil {
		return nil, err
	}
	if _, err := Load(dir); err != nil {
		return nil, err
	}
	return &localProvider{dir: dir, pool: pool}, nil
}

// Start records each machine, joins with its token, and starts its agent. A repeated call continues where the last one ended.
func (l *localProvider) Start(ctx context.Context, gang provider.Gang) error {
	for _, member := range gang.Members {
		if err := l.startMachine(ctx, provider.Machine{Name: member.Name, Request: gang.Request}, member.Token); err != nil {
			return fmt.Errorf("start %s: %w", member.Name, err)
		}
	}
	return nil
}

func (l *localProvider) startMachine(ctx context.Context, machine provider.Machine, tokenText string) error {
	token, err := enroll.ParseToken(tokenText)
	if err != nil {
		return err
	}
	wasStarted := false
	err = l.withState(ctx, func(s *State) error {
		if p := l.findMachine(s, machine); p != nil {
			wasStarted = p.Pid != 0
			return nil
		}
		return l.addMachine(s, machine)
	})
	if err != nil || wasStarted {
		return err
	}
	// The lock is not held meanwhile: a join waits for a leader, and `muster dev start` may have to bring one back.
	request := enroll.Request{Token: token, Name: machine.Name, AgentTLSDir: filepath.Join(l.dir, machine.Name, "tls")}
	if _, err := enroll.Join(ctx, request); err != nil {
		return err
	}
	return l.withState(ctx, func(s *State) error {
		p := l.findMachine(s, machine)
		if p == nil || p.Pid != 0 {
			return nil
		}
		_, err := s.Start(p)
		return err
	})
}

func (l *localProvider) addMachine(s *State, machine provider.Machine) error {
	earlier := slices.IndexFunc(s.Processes, func(p *Process) bool { return p.Name == machine.Name && p.Machine.belongsTo(l.pool) })
	if earlier >= 0 && s.Processes[earlier].Machine.Request < machine.Request {
		if err := s.removeMachines(s.Processes[earlier : earlier+1]); err != nil {
			return err
		}
	}
	// The directory is deleted with the machine, so it must not be anything else's.
	dir := filepath.Join(l.dir, machine.Name)
	if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s is in the way: give the pool's nodes other names", dir)
	}
	addresses, err := subprocess.FreeAddresses(1)
	if err != nil {
		return fmt.Errorf("%w: %w", provider.ErrNoCapacity, err)
	}
	s.Processes = append(s.Processes, &Process{
		Name: machine.Name, Role: RoleNode, Listen: addresses[0], Nodes: []Node{{Name: machine.Name, Listen: addresses[0]}}, Boot: 1,
		Machine: &poolMachine{Pool: l.pool.GetName(), Request: machine.Request, Hardware: declareHardware(l.pool.GetShape())},
	})
	return s.Save()
}

// Stop kills the machines and deletes their directories. Their logs stay.
func (l *localProvider) Stop(ctx context.Context, machines []provider.Machine) error {
	return l.withState(ctx, func(s *State) error {
		var found []*Process
		for _, machine := range machines {
			if p := l.findMachine(s, machine); p != nil {
				found = append(found, p)
			}
		}
		return s.removeMachines(found)
	})
}

// List reports a machine as failed after `muster dev kill`, or if its agent ended before it had ever joined.
func (l *localProvider) List(context.Context) ([]provider.Status, error) {
	s, err := Load(l.dir)
	if err != nil {
		return nil, err
	}
	var statuses []provider.Status
	for _, p := range s.Processes {
		if !p.Machine.belongsTo(l.pool) {
			continue
		}
		status := provider.Status{Machine: provider.Machine{Name: p.Name, Request: p.Machine.Request}}
		hasEnded := p.Pid != 0 && !running(p.Pid, p.Start)
		if p.PowerLost {
			status.Phase, status.Message = provider.Failed, "it was killed"
		} else if hasEnded {
			status.Phase, status.Message = diagnoseEndedAgent(s, p)
		}
		statuses = append(statuses, status)
	}
	return statuses, nil
}

// diagnoseEndedAgent tells an agent that never joined from one that `muster dev start` may bring back.
func diagnoseEndedAgent(s *State, p *Process) (provider.Phase, string) {
	text, err := readFrom(s.LogPath(p), p.Machine.LogOffset)
	if err != nil || countReadyLines(text) > 0 {
		return provider.Active, ""
	}
	return provider.Failed, "its agent exited: " + strings.TrimSpace(lastLines(text, 1))
}

func (l *localProvider) findMachine(s *State, machine provider.Machine) *Process {
	for _, p := range s.Processes {
		if p.Name == machine.Name && p.Machine.belongsTo(l.pool) && p.Machine.Request == machine.Request {
			return p
		}
	}
	return nil
}

// withState calls change with the lock held. It gives up when ctx ends: `muster dev down` holds the lock until this
// controller has exited.
func (l *localProvider) withState(ctx context.Context, change func(*State) error) error {
	lock := newLock(l.dir)
	if _, err := lock.TryLockContext(ctx, 2*pollInterval); err != nil {
		return fmt.Errorf("lock the local cluster: %w", err)
	}
	defer lock.Close()
	s, err := Load(l.dir)
	if err != nil {
		return err
	}
	return change(s)
}
