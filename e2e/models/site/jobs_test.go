package site

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// This file has what agents and programs do with a job.

const (
	// firstSave is how long a training runs before it has something to save.
	firstSave = 11 * time.Minute
	// checkTime is how long the nodes of a training take for their cleanup and their checks.
	checkTime = 45 * time.Second
)

// job is a batch script. A training step takes a second.
type job struct {
	id    uint32
	owner *apiv1.Principal
	// team is nil for the short jobs of the queue, which save nothing.
	team *team
	// work is how long it has to run.
	work time.Duration
	// attempt is the one whose script runs; nil if none does. That began at a time, and at a step.
	attempt   *apiv1.Attempt
	since     time.Time
	firstStep uint64
	savedStep uint64
	// prepared, started, noticed and cleaned say how far the nodes have followed the state.
	prepared                  *apiv1.Fence
	started, noticed, cleaned uint32
	limitS                    uint32
	// failsUntil is the end of an outage, during which it crashes at every start.
	failsUntil time.Time
	// mayEnd is set when the script has completed, or a person has cancelled the job.
	mayEnd bool
	record
}

// submit returns nil if a server would refuse the job.
func (w *world) submit(j *job, spec *apiv1.JobSpec) *job {
	script := []byte("#!/bin/sh\ntrain\n")
	blob := &logv1.BlobContent{Sha256: fmt.Sprintf("%x", sha256.Sum256(script)), Data: script}
	spec.Kind, spec.WorkDir, spec.ScriptBlob = apiv1.JobKind_JOB_KIND_BATCH, "/", blob.Sha256
	spec.Requeue, spec.AutomaticRecovery = true, true
	spec.Resources.Exclusive, spec.Resources.GpusPerNode = true, nodeGPUs
	if refusal, _ := admission.ValidateSpec(w.view, spec, j.owner); refusal != nil || w.leader.CheckFit(w.view, spec, j.owner) != nil {
		return nil
	}
	submit := &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{blob}}
	result := w.commit(j.owner, &logv1.Command{Op: &logv1.Command_SubmitJobs{SubmitJobs: submit}})
	if len(result.Submitted) == 0 || result.Submitted[0].JobId == 0 {
		return nil
	}
	j.id = result.Submitted[0].JobId
	w.jobs[j.id] = j
	return j
}

func (w *world) cancel(j *job) {
	if w.jobs[j.id] != nil {
		j.mayEnd = true
		w.try(j.owner, &logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{j.id}}}})
	}
}

func (w *world) updateJob(who *apiv1.Principal, j *job, request *apiv1.UpdateJobRequest) {
	if w.jobs[j.id] != nil {
		request.JobIds = []uint32{j.id}
		w.try(who, &logv1.Command{Op: &logv1.Command_UpdateJobs{UpdateJobs: &logv1.UpdateJobs{Request: request}}})
	}
}

func (w *world) attemptOf(j *apiv1.Job) *apiv1.Attempt { return w.view.Attempt(j.Id, j.Status.Attempt) }

func (w *world) nodesOf(a *apiv1.Attempt) (nodes []*node) {
	for _, number := range shape.Nodes(a.Placement) {
		nodes = append(nodes, w.nodes[number])
	}
	return nodes
}

// followState lets the nodes do what the state has asked of them since they last looked.
func (w *world) followState() {
	for w.publish(); w.followed != w.view; w.publish() {
		before := w.followed
		w.followed = w.view
		changes, ok := w.view.ChangedSince(before.Revision())
		if !ok {
			w.t.Fatalf("the changes since %v are not known", before.Revision())
		}
		for _, change := range slices.Collect(changes) {
			j := w.jobs[change.Job]
			switch {
			case j == nil:
			case change.Kind == state.ChangeAttempt:
				w.followAttempt(j, w.view.Attempt(j.id, change.Attempt))
			case change.Kind == state.ChangeJob:
				w.followJob(j)
			}
		}
	}
}

func (w *world) followJob(j *job) {
	record := w.view.Job(j.id)
	w.observe(j, record)
	if !fsm.Ended(record.Status.State) || record.Status.Completing {
		return
	}
	w.judgeEnd(j, record)
	delete(w.jobs, j.id)
	if j.team != nil {
		j.team.run = nil
	}
}

func (w *world) followAttempt(j *job, a *apiv1.Attempt) {
	switch a.GetState() {
	case apiv1.AttemptState_ATTEMPT_STATE_PREPARING:
		w.prepare(j, a)
	case apiv1.AttemptState_ATTEMPT_STATE_RUNNING:
		isNew := j.started < a.Number
		if isNew {
			w.startScript(j, a)
		}
		if isNew || j.limitS != a.TimeLimitS {
			w.watchTimeLimit(j, a)
		}
		w.followNotice(j, a)
	case apiv1.AttemptState_ATTEMPT_STATE_ENDING, apiv1.AttemptState_ATTEMPT_STATE_ENDED:
		w.cleanUp(j, a)
	default:
	}
	for _, left := range a.GetLeftovers() {
		w.confirmCleanup(w.nodes[left.Node], a, &apiv1.Fence{Incarnation: 1, Attempt: a.Number, Placement: left.Placement})
	}
}

func (w *world) prepare(j *job, a *apiv1.Attempt) {
	if j.prepared.GetAttempt() == a.Number && j.prepared.GetPlacement() == a.Fence.Placement {
		return
	}
	j.prepared = a.Fence
	w.judgePlacement(j, a)
	const prepared = nodev1.WorkState_WORK_STATE_PREPARED
	for i, n := range w.nodesOf(a) {
		actual := &nodev1.ActualAttempt{JobId: a.JobId, Fence: a.Fence, State: prepared, Address: n.spec.Name}
		if i == 0 {
			actual.Steps = []*nodev1.ActualStep{{StepId: fsm.BatchStep, State: prepared}}
		}
		if best := checkpoint.Candidates(w.view.Ledger(a.JobId), nil); i == 0 && len(best) > 0 {
			actual.Resume = &logv1.ResumeCheck{Path: best[0].Path, ManifestHash: best[0].ManifestHash}
		}
		n.actual = []*nodev1.ActualAttempt{actual}
	}
	w.syncNodes()
}

// during does something later, unless the script has ended by then.
func (w *world) during(j *job, d time.Duration, do func()) {
	a := j.attempt
	w.after(d, func() {
		if a != nil && j.attempt == a {
			do()
		}
	})
}

func (w *world) startScript(j *job, a *apiv1.Attempt) {
	j.attempt, j.started, j.since, j.firstStep = a, a.Number, w.now, a.Resume.GetStep()
	j.savedStep = j.firstStep
	for _, n := range w.nodesOf(a) {
		n.actual = nil
	}
	w.during(j, j.work-time.Duration(j.firstStep)*time.Second, func() {
		j.mayEnd = true
		w.endScript(j, &logv1.StepEnded{Exits: []*apiv1.TaskExit{{Count: 1}}})
	})
	if j.team == nil {
		return
	}
	w.tell("job %d starts attempt %d on %s", j.id, a.Number, w.view.Job(j.id).Status.NodeList)
	if w.now.Before(j.failsUntil) {
		w.during(j, busyTick, func() { w.crash(j) })
		return
	}
	progress := &logv1.Progressed{Step: j.firstStep + 2, HasTrained: true, FirstSteps: []uint64{j.firstStep + 1, j.firstStep + 2}}
	w.reportTask(w.nodesOf(a)[0], &logv1.TaskReport{JobId: j.id, Fence: a.Fence, Event: &logv1.TaskReport_Progressed{Progressed: progress}})
	w.keepSaving(j, firstSave)
}

func (w *world) keepSaving(j *job, next time.Duration) {
	w.during(j, next, func() {
		w.save(j, false)
		w.keepSaving(j, hangTimeout/2)
	})
}

// watchTimeLimit ends the script as its supervisor does.
func (w *world) watchTimeLimit(j *job, a *apiv1.Attempt) {
	if j.limitS = a.TimeLimitS; a.TimeLimitS == fsm.Unlimited {
		return
	}
	w.during(j, j.since.Add(duration(a.TimeLimitS)).Sub(w.now), func() {
		if j.limitS == a.TimeLimitS {
			w.save(j, false)
			w.endScript(j, &logv1.StepEnded{Exits: []*apiv1.TaskExit{{Count: 1, Signal: 15, EndedBySupervisor: true}}, TimeLimit: true})
		}
	})
}

// followNotice has a training save when its grace period has begun. Some then say that they are done, and the others wait to be ended.
func (w *world) followNotice(j *job, a *apiv1.Attempt) {
	n := records.NoticeOf(a)
	if n == nil || j.team == nil || j.noticed == a.Number {
		return
	}
	j.noticed = a.Number
	w.tell("job %d has a notice: %s", j.id, n.Sentence)
	w.during(j, max(0, duration(n.LeadS)-grace)+busyTick, func() {
		holds := records.NoticeOf(w.view.Attempt(j.id, a.Number)) != nil
		w.save(j, holds && w.chance(50))
	})
}

// save commits a checkpoint of the present step. It stands for all that the training has saved in skipped time.
func (w *world) save(j *job, isFinal bool) {
	if j == nil || j.team == nil || j.attempt == nil || w.now.Sub(j.since) < firstSave {
		return
	}
	step := j.firstStep + uint64(w.now.Sub(j.since)/time.Second)
	if step == j.savedStep {
		return
	}
	j.savedStep = step
	saved := &apiv1.Checkpoint{
		JobId: j.id, Fence: j.attempt.Fence, Step: step, Path: fmt.Sprint("/ckpt/", j.id, "/", step), ManifestHash: fmt.Sprintf("%064x", w.index),
		SaveMs: 10_000, ModifyTime: timestamppb.New(w.now),
	}
	w.try(j.owner, &logv1.Command{Op: &logv1.Command_CommitCheckpoint{CommitCheckpoint: &logv1.CommitCheckpoint{Checkpoint: saved, Final: isFinal}}})
}

// saveForReviews catches up on the saves of the runs whose progress Muster waits for.
func (w *world) saveForReviews() {
	for _, t := range w.teams {
		if t.run != nil && w.view.Job(t.run.id).Status.ReviewTime != nil {
			w.save(t.run, false)
		}
	}
}

func (w *world) crash(j *job) {
	if j.attempt == nil {
		return
	}
	w.tell("job %d crashes", j.id)
	w.counts["crashes"]++
	w.save(j, false)
	// Without an error, a script that fails after its last save may be a quality gate.
	raised := &apiv1.ProgramError{Kind: apiv1.ErrorKind_ERROR_KIND_UNCLEAR, Name: "SYSTEM", Text: "OSError", Time: timestamppb.New(w.now)}
	w.endScript(j, &logv1.StepEnded{Exits: []*apiv1.TaskExit{{Count: 1, Code: 1}}, FirstError: raised})
}

func (w *world) endScript(j *job, ended *logv1.StepEnded) {
	a := j.attempt
	j.attempt = nil
	ended.StepId, ended.ExecTime, ended.ElapsedMs = fsm.BatchStep, a.StartTime, uint64(w.now.Sub(j.since).Milliseconds())
	w.reportTask(w.nodesOf(a)[0], &logv1.TaskReport{JobId: j.id, Fence: a.Fence, Event: &logv1.TaskReport_StepEnded{StepEnded: ended}})
}

func (w *world) cleanUp(j *job, a *apiv1.Attempt) {
	if j.cleaned >= a.Number {
		return
	}
	j.attempt, j.cleaned = nil, a.Number
	confirm := func() {
		now := cmp.Or(w.view.Attempt(j.id, a.Number), a)
		for _, number := range now.Unaccounted {
			w.confirmCleanup(w.nodes[number], now, attempts.FenceOn(now, number))
		}
	}
	if j.team == nil {
		confirm()
		return
	}
	w.tell("job %d ends attempt %d: %v, %s", j.id, a.Number, a.Failure, a.EndSentence)
	w.judgeInterruption(j, a)
	j.checkedAt = w.now.Add(checkTime)
	w.at(j.checkedAt, confirm)
}

func (w *world) confirmCleanup(n *node, a *apiv1.Attempt, fence *apiv1.Fence) {
	w.reportTask(n, &logv1.TaskReport{JobId: a.JobId, Fence: fence, Event: &logv1.TaskReport_AttemptReaped{AttemptReaped: &logv1.AttemptReaped{}}})
}
