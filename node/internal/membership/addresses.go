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

// Select returns the controller for Join and Sync. It stays the same until Rotate, or until it leaves the cluster.
func (m *Membership) Select() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.selectController()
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

// Rotate selects the next controller. It returns its address and the number of controllers.
func (m *Membership) Rotate() (address string, count int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.inUse = m.nextController()
	return m.inUse, len(m.addresses)
}

// Controllers returns the addresses for calls other than Join and Sync: none of another cluster, and the selected one first.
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
		m.addresses = slices.Compact(addresses)
	}
}

func (m *Membership) selectController() string {
	if len(m.addresses) > 0 && !slices.Contains(m.addresses, m.inUse) {
		hash := fnv.New32a()
		_, _ = hash.Write([]byte(m.cfg.Node)) // never fails
		m.inUse = m.addresses[hash.Sum32()%uint32(len(m.addresses))]
	}
	return m.inUse
}

func (m *Membership) nextController() string {
	selected := m.selectController()
	if len(m.addresses) == 0 {
		return selected
	}
	return m.addresses[(slices.Index(m.addresses, selected)+1)%len(m.addresses)]
}

func (m *Membership) ownControllers() []string {
	selected := m.selectController()
	var own []string
	for _, address := range m.addresses {
		switch {
		case m.foreign[address]:
		case address == selected:
			own = slices.Insert(own, 0, address)
		default:
			own = append(own, address)
		}
	}
	return own
}

func (m *Membership) publishControllers() {
	if m.cfg.Changed != nil {
		m.cfg.Changed(m.ownControllers())
	}
}
