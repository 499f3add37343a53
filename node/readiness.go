package node

import (
	"cmp"

	"github.com/muster-hpc/muster/node/internal/readiness"
)

// This file connects package readiness.

func newReadinessProber(a *Agent) *readiness.Prober {
	cfg := readiness.Config{
		Host:   cmp.Or(a.cfg.Spec.GetTaskAddress(), a.cfg.Spec.GetName()),
		Append: a.append, Steps: a.runningSteps, StepDir: a.records.StepDir, Sync: a.news.Notify, Spawn: a.wg.Go,
	}
	if a.isolation.Cgroups != nil {
		cfg.Attach = a.isolation.AttachHelper
	}
	return readiness.New(cfg)
}
