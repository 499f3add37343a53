package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// timeline is a file to which hooks, scans and programs append their names.
type timeline struct {
	shelf
	t    *testing.T
	path string
}

func (l *timeline) add(event string) {
	file, err := os.OpenFile(l.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		l.t.Error(err)
		return
	}
	defer file.Close()
	fmt.Fprintln(file, event)
}

func (l *timeline) Scan(context.Context, store.Request) ([]checkpoint.Found, error) {
	l.add("scan")
	return nil, nil
}

// record makes the timeline the agent's first hook, which also checks the lock in each event.
func (l *timeline) record(a *Agent, describeCgroups func() string) {
	locked := func(event string) {
		if a.mu.TryLock() {
			a.mu.Unlock()
			l.t.Errorf("%s is called without the lock", event)
		}
		l.add(event)
	}
	unlocked := func(event string) {
		a.mu.Lock() // It never returns if the caller holds the lock.
		defer a.mu.Unlock()
		l.add(event)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.hooks = slices.Insert(a.hooks, 0, hook.Hook{
		Ordered:          func(context.Context, hook.Attempt) { locked("Ordered") },
		StepPrepared:     func(context.Context, *nodev1.StepRecord) { unlocked("StepPrepared") },
		StepEnded:        func(hook.Step) { locked("StepEnded") },
		BeforeStepReport: func(context.Context, hook.Step) { unlocked("BeforeStepReport") },
		Ending:           func(hook.Attempt) { locked("Ending") },
		BeforeCleanup:    func(context.Context, hook.Attempt) { unlocked("BeforeCleanup " + describeCgroups()) },
		AfterCleanup:     func(context.Context, hook.Attempt) { unlocked("AfterCleanup " + describeCgroups()) },
		Forgotten:        func(hook.Attempt) { locked("Forgotten") },
	})
}

func TestHooksSeeTheLifeOfAnAttemptInOrder(t *testing.T) {
	f, work := newFake(t), visible(t)
	dir, events := filepath.Join(work, "agent"), &timeline{t: t, path: filepath.Join(work, "events")}
	f.checks = []*apiv1.HealthCheck{{
		Name: "after", Command: []string{"/bin/sh", "-c", "echo site >>" + events.path},
		Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_AFTER_JOB},
	}}
	withCgroups := kept(t, dir)
	a := f.begin(dir, func(c *Config) { withCgroups(c); c.Checkpoints = events }).a
	events.record(a, func() string {
		names, _ := a.cfg.Groups.Names()
		return fmt.Sprint("cgroups=", len(names) > 0)
	})
	f.batch(3, work, "#!/bin/sh\necho task >>"+events.path+"\n", func(d *nodev1.DesiredAttempt) {
		d.Job.Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/ckpt"}, ScanIntervalS: 3600}
	})
	f.through(3, environ.BatchStep)
	f.want(3, ended)
	waitFor(t, func() bool { return strings.Contains(read(t, events.path), "Forgotten") })

	// Before the end, orders and scans repeat at any time.
	running, ending, _ := strings.Cut(strings.Join(strings.Fields(read(t, events.path)), " "), "Ending ")
	once := strings.NewReplacer("Ordered ", "", "scan ", "").Replace(running)
	if !strings.HasPrefix(running, "Ordered") || once != "StepPrepared task StepEnded BeforeStepReport " {
		t.Errorf("before the end: %s", running)
	}
	if !strings.HasPrefix(ending, "BeforeCleanup cgroups=true AfterCleanup cgroups=false scan site Forgotten") {
		t.Errorf("at the end: %s", ending)
	}
}

func TestAScriptsTrainingAndThenItsSavesAreReportedBeforeItsEnd(t *testing.T) {
	f, work, s := newFake(t), t.TempDir(), &shelf{}
	f.begin(filepath.Join(t.TempDir(), "agent"), func(c *Config) { c.Checkpoints = s })
	f.batch(3, work, "#!/bin/sh\nfor i in 1 2 3 4 5 6 7; do echo step $i loss 0.5; done\n", func(d *nodev1.DesiredAttempt) {
		d.Job.Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{work}, ScanIntervalS: 3600}
		d.Job.Spec.Recovery = &apiv1.RecoveryPolicy{AutoResume: new(true), Hang: &apiv1.HangDetection{ProgressPattern: `step (\d+)`}}
	})
	f.eventually("prepared", func() bool { return f.state(3, environ.BatchStep) == prepared && f.actual[0].GetState() == prepared })
	s.mu.Lock()
	s.saved = append(s.saved, saved(work+"/a", 7))
	s.mu.Unlock()
	f.want(3, running)
	f.eventually("step ended", func() bool { return f.ended(3, environ.BatchStep) != nil })
	f.mu.Lock()
	defer f.mu.Unlock()
	trained := slices.IndexFunc(f.reports, func(r *logv1.TaskReport) bool { return r.GetProgressed() != nil })
	seen := slices.IndexFunc(f.reports, func(r *logv1.TaskReport) bool { return r.GetCheckpointSeen() != nil })
	end := slices.IndexFunc(f.reports, func(r *logv1.TaskReport) bool { return r.GetStepEnded() != nil })
	if !slices.IsSorted([]int{0, trained, seen, end}) {
		t.Errorf("reported %v", f.reports)
	}
}
