package membership

import "slices"

// The list of members can be out of date, as after a recovery on a controller that it lacks. So can the configured addresses, which
// may name controllers that were replaced long ago. Neither list may therefore hide the other.

// Alternatives returns the controllers besides the selected one while it is unknown whether the configured or the remembered
// addresses are the present ones. Otherwise it returns none.
func (m *Membership) Alternatives() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.isReconfigured {
		return nil
	}
	return without(m.ownControllers(), m.selectController())
}

// AddConfigured makes the configured addresses part of Controllers until a controller lists the members. It is for a login host,
// which calls all controllers in turn without Rotate.
func (m *Membership) AddConfigured() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.addresses = slices.Concat(m.addresses, without(m.cfg.Addresses, m.addresses...))
	m.publishControllers()
}

// addFallbacks has the configured addresses that are missing tried next. m.mu is held.
func (m *Membership) addFallbacks() {
	missing := without(m.cfg.Addresses, m.addresses...)
	m.addresses = slices.Concat(m.addresses, missing)
	m.fallbacks = slices.Concat(m.fallbacks, missing)
	m.untried = slices.Concat(m.untried, missing)
}

// dropFallbacks follows an answer, so that later failovers lose no time on dead addresses. If a fallback has answered, it stays, and
// the result is true. m.mu is held.
func (m *Membership) dropFallbacks(answered string) (wasFallback bool) {
	m.failures = 0
	if len(m.fallbacks) == 0 {
		return false
	}
	wasFallback = slices.Contains(m.fallbacks, answered)
	unused := without(m.fallbacks, answered)
	m.addresses, m.untried, m.fallbacks = without(m.addresses, unused...), without(m.untried, unused...), nil
	if slices.Contains(unused, m.inUse) {
		m.inUse = answered
	}
	return wasFallback
}
