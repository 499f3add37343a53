package health

import (
	"errors"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAfterARebootPeriodicChecksRunAtOnceAndBeforeAnyJob(t *testing.T) {
	p := newPlace(t)
	h := &apiv1.HealthCheck{Name: "fabric", Command: []string{p.program("fabric", "true")}, IntervalS: 86_400,
		Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_PERIODIC}}
	start := func(boot string) (c *Checks, isDue bool) {
		cfg := p.open().cfg
		cfg.BootID = boot
		c = New(cfg)
		c.Configure(&apiv1.Settings{HealthChecks: []*apiv1.HealthCheck{h}}, "x")
		due, _, _ := c.next(time.Now())
		return c, due != nil
	}
	c, _ := start("b1")
	c.interval(t.Context(), h, false)
	p.program("fabric", "echo ib0 is down; exit 1")
	if c, isDue := start("b1"); isDue || c.BeforeJob(t.Context(), order(7)) != nil {
		t.Error("a restart of the agent ran the check")
	}
	if c, isDue := start("b2"); !isDue || !errors.Is(c.BeforeJob(t.Context(), order(8)), ErrRefused) {
		t.Error("after a reboot the node took a job without the check")
	}
	if _, isDue := start("b2"); isDue {
		t.Error("the check is due twice on one boot")
	}
}

func TestACheckThatHasNeverRunPrecedesTheNextJob(t *testing.T) {
	p := newPlace(t)
	c := p.open()
	configure := func(program string) *apiv1.HealthCheck {
		h := &apiv1.HealthCheck{Name: "disk", Command: []string{program}, IntervalS: 86_400, Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_PERIODIC}}
		c.Configure(&apiv1.Settings{HealthChecks: []*apiv1.HealthCheck{h}}, "x")
		if due, _, _ := c.next(time.Now()); due != h {
			t.Errorf("%s is not due at once", program)
		}
		return h
	}
	if err := c.BeforeJob(t.Context(), order(1)); err != nil || p.read("health/"+checkedFile) != "" {
		t.Fatalf("without checks: %v", err)
	}
	bad := p.program("bad", "exit 1")
	configure(bad)
	if err := c.BeforeJob(t.Context(), order(1)); err != nil {
		t.Errorf("a step of a running job: %v", err)
	}
	if !errors.Is(c.BeforeJob(t.Context(), order(2)), ErrRefused) {
		t.Error("a job ran before a new check")
	}
	c.interval(t.Context(), configure(p.program("good", "true")), false)
	c.interval(t.Context(), configure(bad), false)
	if !errors.Is(c.BeforeJob(t.Context(), order(3)), ErrRefused) {
		t.Error("a job ran that was placed before the controllers knew of the failure")
	}
}
