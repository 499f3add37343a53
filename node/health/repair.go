package health

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// defaultRepairTimeout is the default of RepairAction.timeout_s.
const defaultRepairTimeout = 10 * time.Minute

// A check without a verdict is repeated during the first verdictPatience of a test: a daemon that it needs may still be starting.
const verdictPatience, verdictRetryDelay = 2 * time.Minute, 10 * time.Second

// RunRepair runs a command for a repair's action, in the environment of a check.
func (c *Checks) RunRepair(ctx context.Context, repair *apiv1.NodeRepair, command []string) error {
	c.alone(ctx)
	timeout := cmp.Or(time.Duration(repair.Action.GetTimeoutS())*time.Second, defaultRepairTimeout)
	r, name := c.run.run(ctx, "repair action", command, append(c.environment(), "MUSTER_FAULT="+repair.Fault), timeout), filepath.Base(command[0])
	switch {
	case r.why != nil:
		return fmt.Errorf("%s: %w", name, r.why)
	case r.code != 0:
		return fmt.Errorf("%s exited with code %d%s", name, r.code, quoteLastLine(r.output))
	}
	return nil
}

// AfterRepair runs the checks for that time, the periodic ones, those that follow a failure, and any whose last run has found something.
// It fails if a check for that time keeps giving no verdict; what the checks find is in Conditions.
func (c *Checks) AfterRepair(ctx context.Context) error {
	c.alone(ctx)
	c.mu.Lock()
	checks := slices.DeleteFunc(slices.Clone(c.settings.HealthChecks), func(h *apiv1.HealthCheck) bool {
		return len(c.found[h.Name]) == 0 && !slices.ContainsFunc(h.Times, func(at apiv1.CheckTime) bool {
			return at == apiv1.CheckTime_CHECK_TIME_AFTER_REPAIR || at == apiv1.CheckTime_CHECK_TIME_PERIODIC || at == apiv1.CheckTime_CHECK_TIME_ON_FAILURE
		})
	})
	c.mu.Unlock()
	retryUntil := time.Now().Add(verdictPatience)
	for _, h := range checks {
		if err := c.checkAfterRepair(ctx, h, retryUntil); err != nil {
			return err
		}
	}
	return nil
}

// checkAfterRepair runs a check, and repeats one that owes a verdict.
func (c *Checks) checkAfterRepair(ctx context.Context, h *apiv1.HealthCheck, retryUntil time.Time) error {
	for {
		if c.check(ctx, h, "after_repair", nil) {
			return ctx.Err()
		}
		found := c.Conditions()
		unknown := slices.IndexFunc(found, func(f *apiv1.Condition) bool { return f.Owner == h.Name && f.Code == codeUnknown })
		if unknown < 0 || !slices.Contains(h.Times, apiv1.CheckTime_CHECK_TIME_AFTER_REPAIR) {
			return nil
		}
		if !time.Now().Before(retryUntil) || !wake.Sleep(ctx, verdictRetryDelay) {
			return fmt.Errorf("the check %s gave no result: %s", h.Name, found[unknown].Reason)
		}
	}
}
