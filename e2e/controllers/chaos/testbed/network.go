package testbed

import (
	"slices"
	"strings"
)

// Drop makes the host drop the packets that match iptables rules, such as "INPUT -s 10.0.0.1", until restore is called.
func (h *Host) Drop(rules ...string) (restore func() error, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dropRules = append(h.dropRules, rules...)
	restore = func() error {
		h.mu.Lock()
		defer h.mu.Unlock()
		for _, rule := range rules {
			at := slices.Index(h.dropRules, rule)
			h.dropRules = slices.Delete(h.dropRules, at, at+1)
		}
		return h.loadDropRules()
	}
	return restore, h.loadDropRules()
}

// loadDropRules replaces the filter table of the host's network namespace. It needs h.mu.
func (h *Host) loadDropRules() error {
	if !h.isOn {
		return nil
	}
	lines := []string{"iptables-restore <<END", "*filter"}
	for _, rule := range h.dropRules {
		lines = append(lines, "-A "+rule+" -j DROP")
	}
	return h.configure(strings.Join(append(lines, "COMMIT", "END"), "\n"))
}
