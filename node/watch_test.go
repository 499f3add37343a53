package node

import (
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/node/environ"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// startWatched runs a script as job 3, which is only observed.
func startWatched(t *testing.T, script string) (f *fake, a *Agent) {
	f = newFake(t)
	a = f.begin(filepath.Join(t.TempDir(), "agent"), nil).a
	f.batch(3, t.TempDir(), "#!/bin/sh\n"+script, func(d *nodev1.DesiredAttempt) {
		d.FeatureLevel, d.Watch = 13, &nodev1.DesiredWatch{}
		d.Job.Spec.Recovery = &apiv1.RecoveryPolicy{
			Policy: &apiv1.Policy{Observes: true}, Hang: &apiv1.HangDetection{NeedsTwoSignals: true, FailurePattern: "FATAL"},
		}
	})
	f.eventually("prepared", func() bool { return f.state(3, environ.BatchStep) == prepared })
	f.want(3, running)
	return f, a
}

// awaitReport returns the first report that is wanted.
func (f *fake) awaitReport(what string, isWanted func(*logv1.TaskReport) bool) (found *logv1.TaskReport) {
	f.eventually(what, func() bool {
		if i := slices.IndexFunc(f.reports, isWanted); i >= 0 {
			found = f.reports[i]
		}
		return found != nil
	})
	return found
}

func TestAFailureLineAndATrainingsEndAreToldApart(t *testing.T) {
	f, _ := startWatched(t, "echo FATAL; for i in 1 2 3; do echo step $i/100 loss 0.5; done\n")
	bad := f.awaitReport("a failure", func(r *logv1.TaskReport) bool { return r.GetBadOutput() != nil }).GetBadOutput()
	isEnd := func(r *logv1.TaskReport) bool { return r.GetTrainingEnd() != nil || r.GetStepEnded() != nil }
	end := f.awaitReport("an end", isEnd).GetTrainingEnd()
	if !bad.IsFailureLine || end.GetStep() != 3 || end.GetTotalSteps() != 100 {
		t.Errorf("%v and %v", bad, end)
	}
}

func TestAnInspectionOfAnObservedJobReadsButDoesNotProbe(t *testing.T) {
	const raises = `printf 'Traceback (most recent call last):\n  File "t.py", line 1, in <module>\nValueError: x\nFATAL\n'`
	f, a := startWatched(t, raises+"; sleep 600\n")
	f.awaitReport("the output is read", func(r *logv1.TaskReport) bool { return r.GetBadOutput() != nil })
	for _, beat := range []*nodev1.HeartbeatRequest{
		{LoadedStep: new(uint64(40))}, {Step: 41, Loss: new(2.5)}, {Step: 42, Loss: new(math.NaN())},
		{Step: 43, Loss: new(math.NaN()), SilenceS: 600},
	} {
		beat.JobId, beat.Attempt = 3, 1
		if _, err := a.Heartbeat(uint32(os.Getuid()), 0, beat); err != nil {
			t.Fatal(err)
		}
	}
	f.awaitReport("the loaded step", func(r *logv1.TaskReport) bool {
		return slices.Equal(r.GetProgressed().GetFirstSteps(), []uint64{41, 42})
	})
	f.awaitReport("the divergence", func(r *logv1.TaskReport) bool { return r.GetBadOutput().GetGoodStep() == 41 })
	f.update(func() { f.desired[0].InspectsHang, f.desired[0].Watch = 1, &nodev1.DesiredWatch{MayBeSound: true} })
	got := f.awaitReport("the answer", func(r *logv1.TaskReport) bool { return r.GetHangInspected() != nil }).GetHangInspected()
	if !got.Work.ShowsError || got.Work.ExcuseMessage == "" || !strings.Contains(got.NoStacksMessage, "only observed") {
		t.Errorf("%v", got)
	}
	f.want(3, ended)
	f.eventually("reaped", func() bool { return f.reaped(3) })
}
