package health

import (
	"os"
	"path/filepath"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// That a periodic check passed before a reboot says nothing about the node now. Such a check is stale: it runs at once, and before any job.

// bootFile holds Checks.checkedBoot.
const bootFile = "boot"

func (c *Checks) loadCheckedBoot() {
	data, _ := os.ReadFile(filepath.Join(c.cfg.Dir, bootFile)) // A new node has none.
	c.checkedBoot, c.checked = string(data), map[string]bool{}
}

// isStale reports whether a periodic check has yet to run after a reboot. c.mu is held.
func (c *Checks) isStale(h *apiv1.HealthCheck) bool {
	hasRebooted := c.checkedBoot != "" && c.checkedBoot != c.cfg.BootID
	return hasRebooted && !c.checked[h.Name] && slices.Contains(h.Times, apiv1.CheckTime_CHECK_TIME_PERIODIC)
}

// checksBeforeJob are those for that time, and the stale ones. c.mu is held.
func (c *Checks) checksBeforeJob() []*apiv1.HealthCheck {
	return slices.DeleteFunc(slices.Clone(c.settings.HealthChecks), func(h *apiv1.HealthCheck) bool {
		return !c.isStale(h) && !slices.Contains(h.Times, apiv1.CheckTime_CHECK_TIME_BEFORE_JOB)
	})
}

// noteChecked notes that a check has run, and records the boot once none is stale.
func (c *Checks) noteChecked(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checked[name] = true
	if c.checkedBoot == c.cfg.BootID || slices.ContainsFunc(c.settings.HealthChecks, c.isStale) {
		return
	}
	c.checkedBoot = c.cfg.BootID
	if err := replace(filepath.Join(c.cfg.Dir, bootFile), []byte(c.checkedBoot)); err != nil {
		c.cfg.Log.Warn("could not record that the health checks have run on this boot", "error", err)
	}
}
