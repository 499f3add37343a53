package membership

import (
	"fmt"
	"net"
	"slices"
)

// maxAddresses bounds the addresses that announcements add up to, until a controller lists the members.
const maxAddresses = 64

// CheckIncarnation refuses a controller whose state is from before the last restore that the node has seen.
func (m *Membership) CheckIncarnation(incarnation uint64) error {
	if restored := m.Record().GetRestoredIncarnation(); incarnation < restored {
		return fmt.Errorf("its state is of incarnation %d, and a restore has replaced it with incarnation %d", incarnation, restored)
	}
	return nil
}

// MarkSuperseded records that a replaced controller answers at an address. Commands are not sent there. The agent keeps trying the
// address in turn, because a new controller may take it over.
func (m *Membership) MarkSuperseded(address string, cause error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.foreign[address] {
		return
	}
	m.foreign[address] = true
	m.cfg.Log.Error("refusing a controller that a restore has replaced; stop it", "controller", address, "cause", cause)
	m.publishControllers()
}

// AddAddresses adds controllers to try, and selects one of those that are new.
func (m *Membership) AddAddresses(addresses []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := slices.Clone(m.addresses)
	for _, address := range addresses {
		_, _, err := net.SplitHostPort(address)
		if err == nil && !slices.Contains(all, address) && len(all) < maxAddresses {
			all = append(all, address)
		}
	}
	if added := all[len(m.addresses):]; len(added) > 0 {
		m.cfg.Log.Info("a controller has announced new addresses", "controllers", added)
		m.addresses, m.inUse = all, added[0]
		m.publishControllers()
	}
}
