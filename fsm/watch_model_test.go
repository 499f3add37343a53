package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// activity is what a modelled program does for a while. The zero value stands still.
type activity struct {
	// stepS and saveS are the times between two lines in the last node's log, and between two saves; 0 means none.
	stepS, saveS int64
	// works and isOpaque describe the second node. The others wait for it.
	works, isOpaque bool
	hasExited       bool
	// showsError, isExcused, hasFinishedScript and hasTrained describe the first node.
	showsError, isExcused, hasFinishedScript bool
	hasTrained                               [2]bool // by step
	// The first withoutStorage nodes cannot reach the job's storage.
	withoutStorage uint32
	hasNCCL        bool
	// isAgentAway is about the last node. oldAgent is the number of a node with an older release.
	isAgentAway bool
	oldAgent    uint32
}

var (
	idling     = activity{}
	computing  = activity{works: true}
	stepping   = activity{stepS: 1, works: true}
	onlySaving = activity{saveS: 10, works: true}
)

const minuteS, hourS = 60, 3600

// watchedRun plays a job with default options on three nodes, its agents and the leader, in virtual time.
type watchedRun struct {
	*scriptRun
	step uint64
	// These are times in seconds. workedAt also advances while the agents do not measure.
	steppedAt, toldAt, workedAt int64
	intervalS                   uint32
	// warnedS is how long the last activity had lasted when there was a warning; 0 if there was none.
	warnedS int64
}

func startWatchedRun(t *testing.T, changes ...func(*apiv1.JobSpec)) *watchedRun {
	return startWatchedRunAt(t, MaxLevel, changes...)
}

func startWatchedRunAt(t *testing.T, at uint32, changes ...func(*apiv1.JobSpec)) *watchedRun {
	r := newRig(t)
	r.bootAt(at)
	for i := range 3 {
		r.join(fmt.Sprint("n", i+1), 8, 4)
	}
	spec := batchSpec()
	spec.Resources, spec.Recovery = &apiv1.ResourceRequest{NodesMin: 3}, &apiv1.RecoveryPolicy{AutoResume: new(true)}
	for _, change := range changes {
		change(spec)
	}
	w := &watchedRun{scriptRun: &scriptRun{rig: r, job: r.submit(alice, spec)}}
	w.fence = r.start(w.job, r.placement(0xff, 0xf, 1, 2, 3))
	return w
}

func (w *watchedRun) current() *apiv1.Attempt { return w.m.s.Attempt(w.job, w.fence.Attempt) }

// restart ends the attempt if it still runs, and starts the next one from the beginning; false if the job is held.
func (w *watchedRun) restart() bool {
	if w.current().State == attemptRunning {
		w.must(member, &logv1.EndAttempt{JobId: w.job, Fence: w.fence, Failure: classHardware, Sentence: "a switch is dead"})
	}
	w.cleanUp(w.job, w.fence, []uint32{1, 2, 3})
	if w.status(w.job).Held != 0 {
		return false
	}
	w.restore()
	w.ms = max(w.ms, 1000*(w.status(w.job).NotBefore.GetSeconds()+1))
	w.fence = w.start(w.job, w.placement(0xff, 0xf, 1, 2, 3))
	w.step, w.steppedAt, w.toldAt, w.intervalS = 0, 0, 0, 0
	return true
}

// play returns after how many seconds the attempt was ended; 0 if it was not.
func (w *watchedRun) play(doing activity, forS int64) (endedS int64) {
	w.warnedS = 0
	for s := int64(1); s <= forS; s++ {
		w.ms += 1000
		w.runProgram(doing, s)
		if s%5 == 0 {
			w.must(member, &logv1.ReviewAttempt{JobId: w.job, Attempt: w.fence.Attempt})
		} else if s%5 == 3 { // Stacks take time.
			w.answerInspection(doing)
		}
		if w.current().State != attemptRunning {
			return s
		}
		if w.current().Watch.GetWarningMessage() != "" {
			w.warnedS = cmp.Or(w.warnedS, s)
		}
	}
	return 0
}

func (w *watchedRun) runProgram(doing activity, s int64) {
	now, a := w.ms/1000, w.current()
	if isMeasured := a.Inspection != nil || a.LastInspection != nil; doing.works || doing.isOpaque || !isMeasured {
		w.workedAt = now
	}
	if doing.stepS > 0 && s%doing.stepS == 0 {
		if w.steppedAt != 0 {
			w.intervalS = uint32(doing.stepS)
		}
		w.step, w.steppedAt = w.step+1, now
	}
	if w.steppedAt > w.toldAt && now-w.toldAt >= minuteS {
		w.toldAt = now
		w.report(3, w.job, w.fence, &logv1.Progressed{
			Step: w.step, HasTrained: true, IntervalS: w.intervalS, LastTime: &timestamppb.Timestamp{Seconds: w.steppedAt},
		})
	}
	if doing.saveS > 0 && s%doing.saveS == 0 {
		w.step += uint64(doing.saveS)
		saved := checkpointAt(w.step)
		saved.JobId, saved.Fence, saved.ModifyTime = w.job, w.fence, w.stamp()
		w.must(alice, &logv1.CommitCheckpoint{Checkpoint: saved})
	}
}

func (w *watchedRun) answerInspection(doing activity) {
	inspection := w.current().Inspection
	for _, node := range slices.Clone(inspection.GetUnanswered()) {
		work := &apiv1.WorkSigns{HasLiveTrainers: !doing.hasExited, HasExitedTrainers: doing.hasExited, OffersCollectiveCounts: doing.hasNCCL}
		switch {
		case node != 2:
			work.Verdict, work.StillS = apiv1.WorkSigns_VERDICT_STILL, 24*hourS
		case doing.works:
			work.Verdict, work.Message = apiv1.WorkSigns_VERDICT_WORKING, "it writes"
		case !doing.isOpaque:
			work.Verdict, work.StillS = apiv1.WorkSigns_VERDICT_STILL, uint32(w.ms/1000-w.workedAt)/10*10
		}
		if work.ShowsError = doing.showsError && node == 1; doing.isExcused && node == 1 {
			work.ExcuseMessage = "it waits for job 2"
		}
		work.HasFinishedScriptTraining = doing.hasFinishedScript && node == 1
		for step, hasTrained := range doing.hasTrained {
			if hasTrained && node == 1 {
				work.TrainingSteps = append(work.TrainingSteps, uint32(step))
			}
		}
		if node <= doing.withoutStorage {
			work.NodesWithoutStorage = 1
		}
		part := &logv1.HangInspected{Number: inspection.Number, Stacks: []*apiv1.Stack{{Frames: "all_reduce", Processes: 1}}}
		if node != doing.oldAgent {
			part.Work = work
		}
		if node == 3 && w.steppedAt != 0 {
			part.LastTime = &timestamppb.Timestamp{Seconds: w.steppedAt}
		}
		if node != 3 || !doing.isAgentAway {
			w.report(node, w.job, w.fence, part)
		}
	}
}

func (w *watchedRun) survive(doing activity, forS int64) {
	w.t.Helper()
	if endedS := w.play(doing, forS); endedS != 0 {
		w.t.Fatalf("a sound job is killed after %d s of %+v: %s", endedS, doing, w.current().EndSentence)
	}
}

// train loads for half a minute, and makes steps of a second.
func (w *watchedRun) train(forS int64) {
	w.t.Helper()
	w.survive(computing, 30)
	w.survive(stepping, forS)
}

func (w *watchedRun) expectHang(doing activity, warnedS, endedS int64) {
	w.t.Helper()
	w.play(doing, endedS)
	if a := w.attempt(); a.Failure != classHang || len(a.Hang.Groups) == 0 || w.warnedS == 0 || w.warnedS > warnedS {
		w.t.Fatalf("a hang is not found in time: warned after %d s; %v; %s", w.warnedS, a.Failure, text(a.Watch))
	}
}
