package node

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/retention"
)

// srun runs one more step of a job that runs, as its script would, and returns when the controllers know the end.
func (f *fake) srun(job, id uint32, args ...string) {
	f.t.Helper()
	change := func(do func(*nodev1.DesiredAttempt)) {
		f.update(func() {
			for _, d := range f.desired {
				if d.GetJob().GetId() == job {
					do(d)
				}
			}
		})
	}
	change(func(d *nodev1.DesiredAttempt) {
		s := proto.CloneOf(d.Steps[0])
		s.Step.Id, s.Want, s.Step.Spec = id, prepared, &apiv1.StepSpec{Args: args, WorkDir: d.Job.Spec.WorkDir, EnvironmentBlob: d.Job.Spec.EnvironmentBlob}
		d.Steps = append(d.Steps, s)
	})
	f.eventually("the step is prepared", func() bool { return f.state(job, id) == prepared })
	change(func(d *nodev1.DesiredAttempt) { d.Steps[len(d.Steps)-1].Want = running })
	f.eventually("the step has ended", func() bool { return f.ended(job, id) != nil })
	change(func(d *nodev1.DesiredAttempt) {
		d.Steps = slices.DeleteFunc(d.Steps, func(s *nodev1.DesiredStep) bool { return s.GetStep().GetId() == id })
	})
}

// A script that calls srun ten thousand times must neither fill its node's disk nor make each Sync longer.
func TestFinishedStepsOfAnAttemptThatGoesOnAreBounded(t *testing.T) {
	t.Parallel()
	f, work, dir := newFake(t), t.TempDir(), filepath.Join(t.TempDir(), "agent")
	l := f.begin(dir, nil)
	l.setRetention(retention.Limits{Age: time.Hour, Count: 10, Bytes: 1 << 30})
	f.batch(50, work, "#!/bin/sh\nexec sleep 1000\n", nil)
	f.eventually("prepared", func() bool { return f.state(50, environ.BatchStep) == prepared })
	f.want(50, running)
	f.eventually("running", func() bool { return f.state(50, environ.BatchStep) == running })
	steps := func() int {
		entries, err := os.ReadDir(filepath.Join(dir, "steps"))
		if err != nil {
			t.Fatal(err)
		}
		return len(entries)
	}
	const last = 40
	for id := range uint32(last + 1) {
		f.srun(50, id, "echo", "hello")
		if n := steps(); n > 14 { // 10 and a tenth, the script, the newest, and one that is being removed
			t.Fatalf("after %d steps %d directories are left", id+1, n)
		}
	}
	f.eventually("a Sync speaks of the script alone", func() bool { return len(f.actual) == 1 && len(f.actual[0].GetSteps()) == 1 })
	if _, ok := l.a.Step(50, 0, 0); ok {
		t.Error("the first step is still there")
	}
	view, ok := l.a.Step(50, 0, last)
	if !ok || read(t, view.Tasks[0].Stdout.Path) != "hello\n" {
		t.Errorf("the output of the last step is gone: %v", view)
	}
	// By bytes and by age.
	for name, k := range map[string]retention.Limits{"bytes": {Age: time.Hour, Count: 1000, Bytes: 1}, "age": {Count: 1000, Bytes: 1 << 30}} {
		f.srun(50, last+1+uint32(len(name)), "true")
		waitFor(t, func() bool {
			l.setRetention(k).Trigger() // again: the agent may not have heard yet that the controllers know the end
			return steps() == 1
		})
		if _, err := os.Stat(filepath.Join(dir, "steps", "50.1.4294967291", "started")); err != nil {
			t.Errorf("%s: the script's own directory: %v", name, err)
		}
	}
	if err := l.end(); err != nil {
		t.Fatal(err)
	}
	f.begin(dir, nil)
	f.want(50, ended)
	f.eventually("reaped", func() bool { return f.reaped(50) })
}

func (l *life) setRetention(limits retention.Limits) *retention.Policy {
	l.a.mu.Lock()
	defer l.a.mu.Unlock()
	l.a.retention.Stop()
	l.a.retention = retention.New(limits, l.a.work.Notify)
	return l.a.retention
}

func TestAnAllocationOfAnEarlierBootIsOver(t *testing.T) {
	a := &Agent{attempts: newAttemptTable()}
	if !a.addAttempt(&nodev1.AttemptRecord{BootId: "before"}).isSettled(nil) || a.addAttempt(&nodev1.AttemptRecord{}).isSettled(nil) {
		t.Error("an attempt without steps is over with its boot, and not before")
	}
}
