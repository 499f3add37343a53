package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/environ"
)

// shelf has the checkpoints of a job.
type shelf struct {
	mu    sync.Mutex
	saved []checkpoint.Found
	gate  chan struct{} // if set, candidates are not verified before it is closed
}

func (s *shelf) Scan(context.Context, store.Request) ([]checkpoint.Found, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.saved), nil
}

func (s *shelf) Verify(_ context.Context, _ store.Request, entries []*apiv1.Checkpoint) (*store.Check, error) {
	if s.gate != nil {
		<-s.gate
	}
	return &store.Check{Path: entries[0].GetPath(), Manifest: entries[0].GetManifestHash()}, nil
}

func (s *shelf) Remove(context.Context, store.Request, []*apiv1.Checkpoint) error {
	return errors.New("nothing is to be removed")
}

func saved(path string, step uint64) checkpoint.Found {
	return checkpoint.Found{Path: path, Step: step, Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE, Manifest: path, Last: time.Now()}
}

func TestEveryCheckpointIsToldBeforeTheAttemptIsReaped(t *testing.T) {
	f, work, s := newFake(t), t.TempDir(), &shelf{}
	f.begin(filepath.Join(t.TempDir(), "agent"), func(c *Config) { c.Checkpoints = s })
	f.batch(3, work, "#!/bin/sh\n", func(d *nodev1.DesiredAttempt) {
		d.Job.Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/ckpt"}}
	})
	f.eventually("prepared", func() bool { return f.state(3, environ.BatchStep) == prepared })
	f.want(3, running)
	f.eventually("step ended", func() bool { return f.ended(3, environ.BatchStep) != nil })
	s.mu.Lock()
	s.saved = append(s.saved, saved("/ckpt/a", 7)) // its last act
	s.mu.Unlock()
	f.want(3, ended)
	f.eventually("attempt reaped", func() bool { return f.reaped(3) })
	f.mu.Lock()
	defer f.mu.Unlock()
	var order []string
	for _, r := range f.reports {
		switch {
		case r.GetCheckpointSeen() != nil:
			order = append(order, "checkpoint")
		case r.GetAttemptReaped() != nil:
			order = append(order, "reaped")
		}
	}
	if !slices.Equal(order, []string{"checkpoint", "reaped"}) {
		t.Errorf("reported %v", order)
	}
}

// again makes an order one of a second attempt that resumes.
func again(d *nodev1.DesiredAttempt) {
	d.Fence.Attempt, d.Steps[0].Step.Attempt = 2, 2
	d.Job.Status.Restarts = 1
	d.RestartClass, d.RestartReason = apiv1.FailureClass_FAILURE_CLASS_HARDWARE, "node n3 was lost"
	d.Job.Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/ckpt"}, ResumeArgs: []string{"--from={path}", "{step}"}}
	from := saved("/ckpt/a", 7)
	d.ResumeCandidates, d.Alone = []*apiv1.Checkpoint{from.Entry()}, true
}

// resume lets a job run from a checkpoint.
func (f *fake) resume(job uint32, from checkpoint.Found) {
	f.update(func() {
		for _, d := range f.desired {
			if d.GetJob().GetId() == job {
				d.Resume = &apiv1.ResumePoint{Path: from.Path, Step: from.Step, Attempt: 1}
			}
		}
	})
	f.want(job, running)
}

func TestAJobThatBeginsAgainIsToldWhereAndWhy(t *testing.T) {
	f, work, s := newFake(t), t.TempDir(), &shelf{saved: []checkpoint.Found{saved("/ckpt/a", 7)}, gate: make(chan struct{})}
	f.begin(filepath.Join(t.TempDir(), "agent"), func(c *Config) { c.Checkpoints = s })
	if err := os.WriteFile(filepath.Join(work, "slurm-3.out"), []byte("the first attempt\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	f.batch(3, work, "#!/bin/sh\necho \"$@\"\necho $MUSTER_CHECKPOINT_PATH $MUSTER_CHECKPOINT_STEP $MUSTER_ATTEMPT $SLURM_RESTART_COUNT\necho $MUSTER_RESTART_REASON\n", func(d *nodev1.DesiredAttempt) {
		d.Job.Spec.Args = []string{"own"}
		again(d)
	})
	f.eventually("its supervisor is ready", func() bool { return f.state(3, environ.BatchStep) == prepared })
	f.mu.Lock()
	if early := f.actual[0]; early.GetState() == prepared || early.GetResume().GetPath() != "" {
		t.Errorf("the attempt is said to be prepared before anybody has looked: %v", early)
	}
	f.mu.Unlock()
	close(s.gate)
	f.eventually("prepared, with what was found", func() bool {
		return f.actual[0].GetState() == prepared && f.actual[0].GetResume().GetPath() == "/ckpt/a"
	})
	f.resume(3, s.saved[0])
	f.finish(3)
	want := "the first attempt\nmuster: attempt 2 of job 3 begins on n1; attempt 1 ended: hardware: node n3 was lost; it resumes from /ckpt/a (step 7)\n" +
		"own --from=/ckpt/a 7\n/ckpt/a 7 2 1\nhardware: node n3 was lost\n"
	if got := read(t, filepath.Join(work, "slurm-3.out")); got != want {
		t.Errorf("the output is\n%s", got)
	}
}

func TestOutputIsTruncatedAgainIfItsUserSaysSo(t *testing.T) {
	f, work := newFake(t), t.TempDir()
	f.begin(filepath.Join(t.TempDir(), "agent"), nil)
	if err := os.WriteFile(filepath.Join(work, "slurm-3.out"), []byte("the first attempt\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	f.batch(3, work, "#!/bin/sh\necho second\n", func(d *nodev1.DesiredAttempt) {
		again(d)
		d.ResumeCandidates, d.Job.Spec.OpenTruncate = nil, true
	})
	f.eventually("prepared", func() bool { return f.state(3, environ.BatchStep) == prepared })
	f.want(3, running)
	f.finish(3)
	if got := read(t, filepath.Join(work, "slurm-3.out")); strings.Contains(got, "first attempt\n") || !strings.HasSuffix(got, "second\n") {
		t.Errorf("the output is %q", got)
	}
}

func TestTheFirstTaskThatFailsIsTold(t *testing.T) {
	f, work := newFake(t), t.TempDir()
	f.begin(filepath.Join(t.TempDir(), "agent"), nil)
	script := `if [ $SLURM_PROCID = 2 ]; then echo 'CUDA error: out of memory' >&2; touch failed; exit 3; fi
		while [ ! -e failed ]; do sleep 0.02; done; sleep 0.2; echo 'connection reset' >&2; exit 1`
	f.parallel(3, work, &apiv1.StepSpec{Args: []string{"sh", "-c", script}}, []uint32{0, 2, 5}, nil)
	f.through(3, 0)
	first := f.ended(3, 0).GetFirstFailure()
	if first.GetRank() != 2 || first.GetCode() != 3 || first.GetNode() != 7 || first.GetLastLines() != "CUDA error: out of memory" ||
		time.Since(first.GetTime().AsTime()) > time.Minute {
		t.Errorf("the first failure is %v", first)
	}
}

// TestTheLastWordsAreThoseOfThisAttempt: the file has those of the attempts before it as well.
func TestTheLastWordsAreThoseOfThisAttempt(t *testing.T) {
	f, work := newFake(t), t.TempDir()
	f.begin(filepath.Join(t.TempDir(), "agent"), nil)
	for job, c := range map[uint32]struct{ script, want string }{3: {"exit 3", ""}, 4: {"echo loss is nan; exit 3", "loss is nan"}} {
		out := filepath.Join(work, fmt.Sprintf("slurm-%d.out", job))
		if err := os.WriteFile(out, []byte("CUDA error of the first attempt\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		f.batch(job, work, "#!/bin/sh\n"+c.script+"\n", func(d *nodev1.DesiredAttempt) {
			again(d)
			d.ResumeCandidates = nil
		})
		f.eventually("prepared", func() bool { return f.state(job, environ.BatchStep) == prepared })
		f.want(job, running)
		f.finish(job)
		if got := f.ended(job, environ.BatchStep).GetFirstFailure(); got.GetCode() != 3 || got.GetLastLines() != c.want {
			t.Errorf("%s: %v, want %q; the output is\n%s", c.script, got, c.want, read(t, out))
		}
	}
	if err := os.WriteFile(filepath.Join(work, "err"), []byte("an error of the first attempt\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	f.parallel(5, work, &apiv1.StepSpec{Args: []string{"sh", "-c", "exit 3"}, StderrPath: "err", OpenAppend: true}, []uint32{0}, nil) // no line of Muster's is in it
	f.through(5, 0)
	if got := f.ended(5, 0).GetFirstFailure(); got.GetCode() != 3 || got.GetLastLines() != "" {
		t.Errorf("a step: %v", got)
	}
}

func TestANoticeReachesTheJobInEveryWay(t *testing.T) {
	f, work := newFake(t), t.TempDir()
	l := f.begin(filepath.Join(t.TempDir(), "agent"), nil)
	f.batch(3, work, "#!/bin/sh\ntrap 'cp $MUSTER_NOTICE_FILE notice; echo saved; exit 0' USR1\ntouch ready\nwhile :; do sleep 0.05; done\n", func(d *nodev1.DesiredAttempt) {
		d.Job.Spec.WarnSignal = &apiv1.WarnSignal{Signal: 10, LeadS: 3600, BatchOnly: true}
	})
	f.eventually("prepared", func() bool { return f.state(3, environ.BatchStep) == prepared })
	f.want(3, running)
	waitFor(t, func() bool {
		_, err := os.Stat(filepath.Join(work, "ready"))
		return err == nil
	})
	me := uint32(os.Getuid())
	if n, err := l.a.Heartbeat(me, 0, &nodev1.HeartbeatRequest{JobId: 3, Attempt: 1, Step: 5}); n != nil || err != nil {
		t.Errorf("a heartbeat is answered with %v, %v", n, err)
	}
	f.eventually("progress is reported", func() bool {
		return slices.ContainsFunc(f.reports, func(r *logv1.TaskReport) bool { return r.GetProgressed().GetStep() == 5 })
	})
	given := &apiv1.Notice{Cause: apiv1.NoticeCause_NOTICE_CAUSE_DRAIN, Sentence: "node n1 is drained", Time: timestamppb.Now(), LeadS: 600}
	f.update(func() { f.desired[0].Notice = given })
	f.eventually("the job has left", func() bool { return f.ended(3, environ.BatchStep) != nil })
	var read1 struct{ Cause, Sentence string }
	if err := json.Unmarshal([]byte(read(t, filepath.Join(work, "notice"))), &read1); err != nil || read1.Cause != "drain" || read1.Sentence != given.Sentence {
		t.Errorf("the job read %+v, %v", read1, err)
	}
	if n, err := l.a.Heartbeat(me, 0, &nodev1.HeartbeatRequest{JobId: 3, Attempt: 1}); !proto.Equal(n, given) || err != nil {
		t.Errorf("a heartbeat is answered with %v, %v", n, err)
	}
	if _, err := l.a.Heartbeat(me+1, 0, &nodev1.HeartbeatRequest{JobId: 3, Attempt: 1}); !errors.Is(err, ErrNotOwner) {
		t.Errorf("another user's heartbeat: %v", err)
	}
	if _, err := l.a.Heartbeat(me, 0, &nodev1.HeartbeatRequest{JobId: 3, Attempt: 2}); !errors.Is(err, ErrNoAttempt) {
		t.Errorf("a heartbeat of an attempt that does not run: %v", err)
	}
	f.want(3, ended)
	f.eventually("reaped", func() bool { return f.reaped(3) })
	waitFor(t, func() bool { // the report may be read before the agent goes on
		_, err := os.Stat(l.a.records.NoticeFile(3, 1))
		return errors.Is(err, os.ErrNotExist)
	})
}

func TestTheChecksAfterAFailureRunOnceEachTimeTheyAreWanted(t *testing.T) {
	f, dir := newFake(t), t.TempDir()
	check := filepath.Join(dir, "check")
	if err := os.WriteFile(check, []byte("#!/bin/sh\necho $MUSTER_CHECK_TIME >> "+dir+"/runs\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	f.checks = []*apiv1.HealthCheck{{Name: "burn", Command: []string{check}, Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_ON_FAILURE}}}
	f.begin(filepath.Join(dir, "agent"), nil)
	// A Sync that the agent has abandoned can arrive after its successor.
	var newest uint64
	awaitTested := func(want bool) {
		f.eventually(fmt.Sprintf("a newer Sync says tested=%v", want), func() bool {
			if f.lastSync.GetSequence() <= newest || f.lastSync.GetTested() != want {
				return false
			}
			newest = f.lastSync.GetSequence()
			return true
		})
	}
	for range 2 {
		f.update(func() { f.test = true })
		awaitTested(true)
		f.update(func() { f.test = false })
		awaitTested(false)
	}
	if got := read(t, filepath.Join(dir, "runs")); got != "on_failure\non_failure\n" {
		t.Errorf("the check ran as %q", got)
	}
}
