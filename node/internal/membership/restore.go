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

// AddAddresses takes in the addresses that a leader has announced. Each is tried before any other address, the new ones first. The
// node is redirected if an address is new, or if it is not calling one of them. The other addresses are kept until a
// controller lists the members, because the leader may have been deposed.
func (m *Membership) AddAddresses(announced []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if unannounced := without(m.fallbacks, announced...); len(unannounced) < len(m.fallbacks) {
		m.fallbacks = unannounced
		m.publishControllers()
	}
	known := slices.DeleteFunc(m.rotationOrder(), func(address string) bool { return !slices.Contains(announced, address) })
	added := m.addUnknownAddresses(announced)
	isCallingAnnounced := m.inUse == m.called && slices.Contains(known, m.inUse)
	if len(added) == 0 && (len(known) == 0 || isCallingAnnounced) {
		m.untried = without(known, m.inUse)
		return
	}
	if len(added) > 0 {
		m.cfg.Log.Info("a controller has announced new addresses", "controllers", added)
		first := m.nameHash() % uint32(len(added)) // spreads the nodes
		added = slices.Concat(added[first:], added[:first])
	}
	m.untried = slices.Concat(added, known)
	m.inUse = m.untried[0]
	m.publishControllers()
	m.redirected.Notify()
}

// Redirected receives when an announcement has selected a controller that Select has not returned yet. A call to the previous one
// is then not worth waiting for.
func (m *Membership) Redirected() <-chan struct{} { return m.redirected }

// addUnknownAddresses returns the addresses that it has added. m.mu is held.
func (m *Membership) addUnknownAddresses(addresses []string) []string {
	all := slices.Clone(m.addresses)
	for _, address := range addresses {
		_, _, err := net.SplitHostPort(address)
		if err == nil && !slices.Contains(all, address) && len(all) < maxAddresses {
			all = append(all, address)
		}
	}
	added := all[len(m.addresses):]
	m.addresses = all
	return added
}

func without(addresses []string, unwanted ...string) []string {
	return slices.DeleteFunc(slices.Clone(addresses), func(address string) bool { return slices.Contains(unwanted, address) })
}
