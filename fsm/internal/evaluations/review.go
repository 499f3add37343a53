package evaluations

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// defaultBacklog is small because each unfinished evaluation keeps a checkpoint on disk.
const defaultBacklog = 4

const (
	waiting = apiv1.CheckpointEvaluation_STATE_WAITING
	active  = apiv1.CheckpointEvaluation_STATE_ACTIVE
	ended   = apiv1.CheckpointEvaluation_STATE_ENDED
	skipped = apiv1.CheckpointEvaluation_STATE_SKIPPED

	lostMessage = "the checkpoint was removed, overwritten or rejected before its evaluation started"
)

// Queue submits and cancels evaluation jobs.
type Queue interface {
	Submit(training *apiv1.Job, c *apiv1.Checkpoint) *apiv1.SubmitResult
	Cancel(pending *apiv1.Job, message string)
}

// review has a training's ledger and counts while they are brought up to date.
type review struct {
	tx        txn.Tx
	queue     Queue
	training  *apiv1.Job
	counts    *apiv1.VerifiedCheckpoints
	entries   []*apiv1.Checkpoint
	isChanged bool
}

// Review follows a change of a training, of its ledger or of one of its evaluation jobs. It returns the counts for the
// training's status, or nil if they are as before.
func Review(tx txn.Tx, queue Queue, training *apiv1.Job) *apiv1.VerifiedCheckpoints {
	before := cmp.Or(training.Status.VerifiedCheckpoints, &apiv1.VerifiedCheckpoints{})
	r := &review{tx: tx, queue: queue, training: training, counts: proto.CloneOf(before), entries: tx.State.Ledger(training.Id)}
	r.counts.ActiveJobIds = slices.DeleteFunc(r.counts.ActiveJobIds, r.settleJob)
	r.submitWaiting()
	for i := range r.entries {
		r.count(i)
	}
	if training.Spec.Evaluation != nil && state.Ended(training.Status.State) {
		if last := findUnevaluatedLast(r.entries); last >= 0 {
			r.makeDue(last)
		}
	}
	if r.counts.SkippedEvaluations > 0 && tx.State.Level() >= level.WholeResults {
		r.catchUp()
	}
	if r.isChanged {
		ledger.PutChanged(tx, training, r.entries)
	}
	if proto.Equal(before, r.counts) {
		return nil
	}
	return r.counts
}

// settleJob records the end of an evaluation job, and cancels one that has nothing left to evaluate. It reports whether
// the job is over.
func (r *review) settleJob(id uint32) (isOver bool) {
	job := r.tx.State.Job(id)
	at := slices.IndexFunc(r.entries, func(c *apiv1.Checkpoint) bool { return c.Evaluation.GetJobId() == id })
	hasLostCheckpoint := at < 0 || isLost(r.entries[at])
	switch now := job.GetStatus().GetState(); {
	case now == apiv1.JobState_JOB_STATE_CANCELLED && r.tx.State.Attempt(id, job.Status.Attempt).GetEvaluatedReplaced():
		r.record(at, skipped, id, ReplacedMessage)
	case job == nil || state.Ended(now):
		r.record(at, ended, id, strings.TrimPrefix(apiv1.JobState_name[int32(now)], "JOB_STATE_"))
	case hasLostCheckpoint && now == apiv1.JobState_JOB_STATE_PENDING && job.Status.Attempt == 0:
		r.queue.Cancel(job, lostMessage)
		r.record(at, skipped, id, lostMessage)
	default:
		return false
	}
	return true
}

// count gives a checkpoint its number if it is a new verified one.
func (r *review) count(at int) {
	c := r.entries[at]
	if c.VerifiedNumber > 0 || !isVerified(c) || isRepetition(r.entries, c) {
		return
	}
	part := findOtherPart(r.entries, c)
	if part == nil && r.knowsModels() {
		part = findSource(r.tx.View(), r.entries, c)
	}
	if part != nil {
		r.change(at, func(c *apiv1.Checkpoint) { c.VerifiedNumber = part.VerifiedNumber })
		return
	}
	canWait := r.training.Spec.Evaluation != nil && !state.Ended(r.training.Status.State)
	if r.knowsModels() && canWait && awaitsModel(r.entries, c) {
		return
	}
	r.counts.Count++
	r.counts.LastStep = c.Step
	r.change(at, func(c *apiv1.Checkpoint) { c.VerifiedNumber = r.counts.Count })
	notify.CheckpointVerified(r.tx, r.training, r.subjectOf(c))
	if options := r.training.Spec.Evaluation; options != nil && r.counts.Count%max(1, options.Every) == 0 {
		r.makeDue(at)
	}
}

func (r *review) knowsModels() bool { return r.tx.State.Level() >= level.EvaluatedModels }

// subjectOf returns the part of a counted checkpoint's step that is to be evaluated.
func (r *review) subjectOf(c *apiv1.Checkpoint) *apiv1.Checkpoint {
	if r.knowsModels() {
		return modelOrSelf(r.entries, c)
	}
	return c
}

// makeDue lets a checkpoint take the place of the one that waits, because the newest result is worth the most.
func (r *review) makeDue(at int) {
	if older := r.findWaiting(); older >= 0 {
		r.record(older, skipped, 0, r.entries[older].Evaluation.Message+"; a newer checkpoint took its place")
	}
	r.record(at, waiting, 0, "")
	r.submitWaiting()
}

func (r *review) findWaiting() int {
	return slices.IndexFunc(r.entries, func(c *apiv1.Checkpoint) bool { return c.Evaluation.GetState() == waiting })
}

func (r *review) submitWaiting() {
	at := r.findWaiting()
	if at < 0 {
		return
	}
	status, backlog := r.training.Status, cmp.Or(r.training.Spec.Evaluation.GetBacklog(), defaultBacklog)
	switch c := r.entries[at]; {
	case c.VerifiedNumber == 0: // A later save has taken the path, and gets a turn of its own.
		r.counts.SkippedEvaluations++
		r.change(at, func(c *apiv1.Checkpoint) { c.Evaluation = nil })
	case isLost(c):
		r.record(at, skipped, 0, lostMessage)
	case cmp.Or(status.EndingState, status.State) == apiv1.JobState_JOB_STATE_CANCELLED:
		r.record(at, skipped, 0, "the training was cancelled") // Otherwise scancel --me would leave new jobs behind.
	case len(r.counts.ActiveJobIds) >= int(backlog):
		r.record(at, waiting, 0, fmt.Sprintf("--evaluate-backlog=%d was reached", backlog))
	default:
		r.submit(at)
	}
}

func (r *review) submit(at int) {
	result := r.queue.Submit(r.training, r.subjectOf(r.entries[at]))
	if result.Refusal == nil {
		r.recordJob(at, result.JobId)
		return
	}
	next := waiting
	if isLastReview := state.Ended(r.training.Status.State) && len(r.counts.ActiveJobIds) == 0; isLastReview {
		next = skipped
	}
	r.record(at, next, 0, "its job was refused: "+notify.ShortenText(result.Refusal.Sentence))
}

func (r *review) recordJob(at int, job uint32) {
	r.counts.Evaluations++
	r.counts.ActiveJobIds = append(r.counts.ActiveJobIds, job)
	r.record(at, active, job, "")
}

// record notes what became of a checkpoint's evaluation. at is -1 if a later save has replaced the entry.
func (r *review) record(at int, now apiv1.CheckpointEvaluation_State, job uint32, message string) {
	if now == skipped {
		r.counts.SkippedEvaluations++
	}
	if at >= 0 {
		evaluation := &apiv1.CheckpointEvaluation{State: now, JobId: job, Message: message}
		r.change(at, func(c *apiv1.Checkpoint) { c.Evaluation = evaluation })
	}
}

func (r *review) change(at int, change func(*apiv1.Checkpoint)) {
	r.entries, r.isChanged = recovery.Change(r.entries, at, change), true
	r.entries[at].Revision = r.tx.Revision
}
