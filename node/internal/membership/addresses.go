package membership

import (
	"hash/fnv"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// SetAddresses takes the controllers' addresses from a list of members. A list without a usable address changes nothing.
func (m *Membership) SetAddresses(members []*apiv1.Member) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.setAddresses(members)
}

// Select returns the controller for Join and Sync. It stays the same until Rotate or an announcement, or until it leaves the cluster.
func (m *Membership) Select() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	select {
	case <-m.redirected:
	default:
	}
	m.called = m.selectController()
	m.untried = without(m.untried, m.called)
	return m.called
}

// InUse returns the controller that was selected last; empty if none was.
func (m *Membership) InUse() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.inUse
}

// Standby returns the controller that Rotate would select.
func (m *Membership) Standby() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.nextController()
}

// Rotate selects the next controller, unless an announcement has just done so. It returns its address and the number of controllers.
// Once all have failed in turn, the configured addresses follow.
func (m *Membership) Rotate() (address string, count int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failures++; m.failures >= len(m.addresses) {
		m.addFallbacks()
	}
	if !slices.Contains(m.untried, m.inUse) {
		m.inUse = m.nextController()
	}
	return m.inUse, len(m.addresses)
}

// Home returns the controller that the node uses when all nodes are spread evenly; empty if none is known.
func (m *Membership) Home() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.addresses) == 0 {
		return ""
	}
	return m.addresses[m.nameHash()%uint32(len(m.addresses))]
}

// MoveTo selects a controller, unless it has left the cluster or an announcement has just selected one.
func (m *Membership) MoveTo(address string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if slices.Contains(m.addresses, address) && !slices.Contains(m.untried, m.inUse) {
		m.inUse = address
	}
}

// Controllers returns the addresses for calls other than Join and Sync: none of another cluster, the selected one first, and
// the others in the order of Rotate.
func (m *Membership) Controllers() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.ownControllers()
}

// The functions below are called with m.mu held.

func (m *Membership) setAddresses(members []*apiv1.Member) {
	var addresses []string
	for _, member := range members {
		if member.GetApiAddress() != "" && member.GetQuarantine() == "" {
			addresses = append(addresses, member.GetApiAddress())
		}
	}
	if len(addresses) > 0 {
		slices.Sort(addresses)
		m.addresses, m.untried, m.fallbacks, m.isReconfigured = slices.Compact(addresses), nil, nil, false
	}
}

func (m *Membership) nameHash() uint32 {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(m.cfg.Node)) // never fails
	return hash.Sum32()
}

func (m *Membership) selectController() string {
	if len(m.addresses) > 0 && !slices.Contains(m.addresses, m.inUse) {
		m.inUse = m.addresses[m.nameHash()%uint32(len(m.addresses))]
	}
	return m.inUse
}

// rotationOrder lists the controllers from the selected one on, with the untried ones next. Half of the nodes go through the
// addresses backwards, so that the nodes of a failed controller do not all turn to the same one.
func (m *Membership) rotationOrder() []string {
	if len(m.addresses) == 0 {
		return nil
	}
	at := slices.Index(m.addresses, m.selectController())
	order := slices.Concat(m.addresses[at:], m.addresses[:at])
	if backwards := m.nameHash()/uint32(len(order))%2 == 1; backwards {
		slices.Reverse(order[1:])
	}
	return slices.Concat(order[:1], without(m.untried, m.inUse), without(order[1:], m.untried...))
}

func (m *Membership) nextController() string {
	if order := m.rotationOrder(); len(order) > 1 {
		return order[1]
	}
	return m.inUse
}

func (m *Membership) ownControllers() []string {
	// Nothing says yet that a fallback is a controller of this node's cluster.
	return slices.DeleteFunc(without(m.rotationOrder(), m.fallbacks...), func(address string) bool { return m.foreign[address] })
}

func (m *Membership) publishControllers() {
	if m.cfg.Changed != nil {
		m.cfg.Changed(m.ownControllers())
	}
}
