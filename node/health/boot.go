package health

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A check that has not run on this boot, because of a reboot or because the node, the check or its command is new, says nothing about
// the node. Such a check is stale: it is due at once, and a periodic one runs before any job.

// checkedFile has the boot id, and then the keys of Checks.checked, each on a line.
const checkedFile = "checked"

// identify returns one line that changes with a check's name or command.
func identify(h *apiv1.HealthCheck) string { return fmt.Sprintf("%s %q", h.Name, h.Command) }

func (c *Checks) loadChecked() {
	data, _ := os.ReadFile(filepath.Join(c.cfg.Dir, checkedFile)) // A new node has none.
	c.checked = map[string]time.Time{}
	if lines := strings.Split(string(data), "\n"); lines[0] == c.cfg.BootID {
		for _, line := range lines[1:] {
			c.checked[line] = time.Time{}
		}
	}
}

// saveChecked is called with c.mu held.
func (c *Checks) saveChecked() {
	lines := slices.AppendSeq([]string{c.cfg.BootID}, maps.Keys(c.checked))
	if err := replace(filepath.Join(c.cfg.Dir, checkedFile), []byte(strings.Join(lines, "\n"))); err != nil {
		c.cfg.Log.Warn("could not record which health checks have run on this boot", "error", err)
	}
}

// isStale reports whether a check has yet to run on this boot. c.mu is held.
func (c *Checks) isStale(h *apiv1.HealthCheck) bool {
	_, hasRun := c.checked[identify(h)]
	return !hasRun
}

// checksBeforeJob are those for that time, and the stale periodic ones. A job that arrives just after a first run has failed was placed
// without knowing of it, so that check is among them too. c.mu is held.
func (c *Checks) checksBeforeJob() []*apiv1.HealthCheck {
	return slices.DeleteFunc(slices.Clone(c.settings.HealthChecks), func(h *apiv1.HealthCheck) bool {
		hasJustFailed := slices.ContainsFunc(c.found[h.Name], isFailure) && time.Since(c.checked[identify(h)]) < reportDelay
		isUnproven := slices.Contains(h.Times, apiv1.CheckTime_CHECK_TIME_PERIODIC) && (c.isStale(h) || hasJustFailed)
		return !isUnproven && !slices.Contains(h.Times, apiv1.CheckTime_CHECK_TIME_BEFORE_JOB)
	})
}

func isFailure(f *apiv1.Condition) bool {
	return f.Severity == apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED
}

// noteChecked notes that a check has run.
func (c *Checks) noteChecked(h *apiv1.HealthCheck) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isStale(h) {
		c.checked[identify(h)] = time.Now()
		c.saveChecked()
	}
}

// forgetRemovedChecks makes a check stale again if it is ever added back. c.mu is held.
func (c *Checks) forgetRemovedChecks() {
	before := len(c.checked)
	maps.DeleteFunc(c.checked, func(key string, _ time.Time) bool {
		return !slices.ContainsFunc(c.settings.HealthChecks, func(h *apiv1.HealthCheck) bool { return identify(h) == key })
	})
	if len(c.checked) < before {
		c.saveChecked()
	}
}
