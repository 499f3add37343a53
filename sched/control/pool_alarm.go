package control

import "strings"

// SetProviderAlarms replaces the alarms of the pools' providers, until the end of this controller's term.
func (c *Control) SetProviderAlarms(messages []string) {
	c.mu.Lock()
	term := c.term
	c.mu.Unlock()
	if term != nil {
		term.alarm("providers", strings.Join(messages, "; "))
	}
}
