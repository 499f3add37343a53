package control

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// expireEvery is how often old records are looked for.
	expireEvery = 10 * time.Second
	// expireBacklogEvery applies while blobs are left over: archiving can free thousands of environments in a second.
	expireBacklogEvery = 100 * time.Millisecond
	// expireScan bounds the jobs of one scan and pruneMost the records of one command, so that the leader stays responsive and entries small.
	expireScan, pruneMost = 50_000, 1000
	// uploadAge is how long an unfinished upload or an unreferenced blob is kept. Its client may be between upload and submission.
	uploadAge = time.Hour
)

// expire is the duty that removes finished jobs, unused blobs and unfinished uploads from the hot state.
func (r *leaderTerm) expire(ctx context.Context) error {
	from, wait := uint32(0), expireEvery
	for wake.Sleep(ctx, wait) {
		wait = expireEvery
		v := r.cfg.Replica.View()
		if !v.Bootstrapped() {
			continue
		}
		var prune *logv1.Prune
		if r.cfg.Archives {
			from = v.NextJobID() // past all jobs
		}
		prune, from = expired(v, now(v), from)
		if prune == nil {
			continue
		}
		result, err := r.decide(ctx, &logv1.Command{Op: &logv1.Command_Prune{Prune: prune}})
		switch {
		case ctx.Err() != nil:
		case err != nil:
			r.log.Warn("could not purge old records", "jobs", len(prune.JobIds), "blobs", len(prune.Blobs), "error", err)
		case result.GetRefusal() != nil:
			r.log.Warn("purging old records was refused", "sentence", result.Refusal.Sentence)
		case r.cfg.Archives && len(prune.Blobs) == pruneMost:
			wait = expireBacklogEvery
		}
	}
	return nil
}

// beginExpiry begins expire for Manual, which has no history store.
func beginExpiry() step {
	var from uint32
	return func(v *fsm.View, at time.Time) []*logv1.Command {
		var prune *logv1.Prune
		if prune, from = expired(v, at, from); prune == nil {
			return nil
		}
		return []*logv1.Command{{Op: &logv1.Command_Prune{Prune: prune}}}
	}
}

// expired finds what may be removed at a time, among jobs from an id on, and where to go on; nil if nothing may.
func expired(v *fsm.View, at time.Time, from uint32) (*logv1.Prune, uint32) {
	p := &logv1.Prune{}
	oldest := at.Add(-time.Duration(v.Settings().GetFinishedJobRetentionS()) * time.Second)
	scanned, next := 0, uint32(0)
	for j := range v.ScanJobs(from) {
		if scanned++; scanned > expireScan || len(p.JobIds) == pruneMost {
			next = j.Id
			break
		}
		if finished(j) && j.Status.EndTime.AsTime().Before(oldest) && !v.IsAwaited(j) {
			p.JobIds = append(p.JobIds, j.Id)
		}
	}
	begun := at.Add(-uploadAge)
	for b := range v.Blobs() {
		if len(p.Blobs) == pruneMost {
			break
		}
		if b.References > 0 || !b.BeginTime.AsTime().Before(begun) {
			continue
		}
		if uint64(len(b.Data)) < b.Size {
			p.UploadsBefore = stamp(begun)
		} else {
			p.Blobs = append(p.Blobs, b.Sha256)
		}
	}
	if len(p.JobIds) == 0 && len(p.Blobs) == 0 && p.UploadsBefore == nil {
		return nil, next
	}
	return p, next
}

func finished(j *apiv1.Job) bool {
	return fsm.Ended(j.Status.State) && !j.Status.Completing && j.Status.EndTime != nil
}
