package replica

import "github.com/muster-hpc/muster/fsm"

// Machine is the state machine of a controller; fsm.New makes one.
type Machine = StateMachine[*fsm.View]

// Replica is a controller's member.
type Replica = Member[*fsm.View]

// Open opens the member of a controller in cfg.Dir; see OpenMember.
func Open(cfg Config, sm Machine) (*Replica, error) {
	cfg.LevelOf = fsm.LevelOf
	m, err := OpenMember(cfg, sm)
	if err != nil {
		return nil, err
	}
	m.queue.mu.Lock()
	defer m.queue.mu.Unlock()
	m.queue.outstanding = func(g gathering) int { return outstandingReports(m.View(), g) }
	return m, nil
}
