package replay

import (
	"slices"
	"sync"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file has the jobs of another user, which run on the free nodes and crash on any of them.

var otherUser = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: "student", Uid: 1001, Gid: 1001}

// buggyJob is a script that fails soon after its start.
type buggyJob struct {
	id   uint32
	seen stage
	// onStart is called once, when it first runs.
	onStart func()
}

// submitBuggyJob submits a job of 1, 2 or 4 nodes several times in turn. Its user cancels each the response time after its start.
func (w *world) submitBuggyJob(times int) {
	nodes := min(1<<w.rng.IntN(3), *jobNodes)
	w.submitScript(otherUser, nodes, 0, func(id uint32) {
		giveUp := func() {
			cancel := &logv1.CancelJobs{JobIds: []uint32{id}}
			w.propose(otherUser, &logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: cancel}}, mayBeRefused)
			if times > 1 {
				w.submitBuggyJob(times - 1)
			}
		}
		w.buggyJobs = append(w.buggyJobs, &buggyJob{id: id, onStart: sync.OnceFunc(func() { w.after(*responseTime, giveUp) })})
	})
}

func (w *world) followBuggyJobs() {
	for _, job := range w.buggyJobs {
		a := w.attemptOf(job.id)
		if now := (stage{attempt: a.GetNumber(), placement: a.GetFence().GetPlacement(), attemptState: a.GetState()}); now != job.seen {
			job.seen = now
			w.followBuggyAttempt(job, a)
		}
	}
	w.buggyJobs = slices.DeleteFunc(w.buggyJobs, func(job *buggyJob) bool { return fsm.Ended(w.view.Job(job.id).Status.State) })
}

func (w *world) followBuggyAttempt(job *buggyJob, a *apiv1.Attempt) {
	switch a.State {
	case apiv1.AttemptState_ATTEMPT_STATE_PREPARING:
		w.prepare(a, fsm.BatchStep)
	case apiv1.AttemptState_ATTEMPT_STATE_RUNNING:
		job.onStart()
		w.outcome.buggyAttempts++
		w.after(soon, func() { w.reportStepEnd(w.nodesOf(a)[0], a, w.failureOf(fsm.BatchStep, 0)) })
	case apiv1.AttemptState_ATTEMPT_STATE_ENDING:
		w.cleanUp(a, 0, w.nodesOf(a)[0])
	default:
	}
}

// isSuspectOfBuggyJob reports whether only the other user's jobs suspect a node.
func (w *world) isSuspectOfBuggyJob(record *apiv1.Node) bool {
	isOfTraining := func(f *apiv1.NodeFault) bool { return f.Suspected && f.JobId == w.training.job }
	return record.Repair.GetFault() == suspectFault && !slices.ContainsFunc(record.Faults, isOfTraining)
}
