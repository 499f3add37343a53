package node

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/node/environ"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

type silentWitnesses struct{}

func (silentWitnesses) Extend(context.Context, string, *nodev1.ExtendRequest) (*nodev1.ExtendResponse, error) {
	return nil, os.ErrDeadlineExceeded
}

func (silentWitnesses) ClosedConnections() uint64 { return 0 }

func TestTasksAndSessionsOutliveTheDeadlineByTheirFenceDelay(t *testing.T) {
	const short, long = 1000, 3_600_000
	f, work := newFake(t), visible(t)
	dir := filepath.Join(work, "agent")
	f.witnesses = &nodev1.WitnessList{Witnesses: []*nodev1.WitnessAddress{{Name: "n2", Addresses: []string{"n2:1"}}}, Quorum: 1, ExtensionMs: 8000}
	keep := kept(t, dir)
	l := f.begin(dir, func(c *Config) {
		keep(c)
		c.Witnesses = silentWitnesses{}
	})
	withStep := func(job, delayMs uint32) loginShell {
		f.batch(job, work, "#!/bin/sh\nuntil [ -e done ]; do sleep 0.1; done\n", func(d *nodev1.DesiredAttempt) { d.FenceDelayMs = delayMs })
		f.startBatch(job)
		return logIn(t, l.a, job)
	}
	withoutStep := func(job, delayMs uint32) loginShell {
		f.batch(job, dir, "", func(d *nodev1.DesiredAttempt) { d.Steps, d.Want, d.FenceDelayMs = nil, running, delayMs })
		return logIn(t, l.a, job)
	}
	fenced := []loginShell{withStep(1, short), withoutStep(2, short)}
	spared := []loginShell{withStep(3, long), withoutStep(4, long)}

	f.update(func() { f.noGrants = true })
	for _, session := range fenced {
		waitFor(t, session.isDead)
	}
	f.eventually("the step has ended", func() bool { return f.ended(1, environ.BatchStep) != nil })
	if !f.ended(1, environ.BatchStep).GetDeadline() || f.ended(3, environ.BatchStep) != nil {
		t.Errorf("the steps have ended with %v and %v", f.ended(1, environ.BatchStep), f.ended(3, environ.BatchStep))
	}
	for _, session := range spared {
		session.expect("true", "0")
	}
	for job := uint32(1); job <= 4; job++ {
		f.endAndReap(job)
	}
}

// A node that returns to a busy cluster gets a job before it gets its first lease.
func TestAStepWithAFenceDelayWaitsForTheFirstLease(t *testing.T) {
	f, work := newFake(t), t.TempDir()
	f.noGrants = true
	f.begin(filepath.Join(t.TempDir(), "agent"), nil)
	f.batch(1, work, "#!/bin/sh\ntouch ran\n", func(d *nodev1.DesiredAttempt) { d.FenceDelayMs = 1000 })
	f.eventually("prepared", func() bool { return f.state(1, environ.BatchStep) == prepared })
	f.want(1, running)
	f.update(func() { f.noGrants = false })
	f.finish(1)
	if _, err := os.Stat(filepath.Join(work, "ran")); err != nil {
		t.Error(err)
	}
}
