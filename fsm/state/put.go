package state

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Ended reports whether a job state is final.
func Ended(state apiv1.JobState) bool {
	switch state {
	case apiv1.JobState_JOB_STATE_UNSPECIFIED, apiv1.JobState_JOB_STATE_PENDING,
		apiv1.JobState_JOB_STATE_CONFIGURING, apiv1.JobState_JOB_STATE_RUNNING:
		return false
	default:
		return true
	}
}

// StepEnded reports whether a step state is final.
func StepEnded(state apiv1.StepState) bool {
	switch state {
	case apiv1.StepState_STEP_STATE_UNSPECIFIED, apiv1.StepState_STEP_STATE_PREPARING, apiv1.StepState_STEP_STATE_RUNNING:
		return false
	default:
		return true
	}
}

// pendingKey orders pending jobs: higher priority first, then in the order of submission.
func pendingKey(j *apiv1.Job) uint64 { return uint64(^j.Status.Priority)<<32 | uint64(j.Id) }

// PutJob stores a job. Its revision must be set.
func (s *State) PutJob(j *apiv1.Job) { s.putJob(j, s.packer.store(j, s.jobs.Len())) }

func (s *State) putJob(j *apiv1.Job, stored storedJob) {
	old := s.Job(j.Id)
	if old != nil {
		s.unindexJob(old)
	}
	s.jobs.Put(j.Id, stored)
	s.byState[j.Status.State]++
	if j.Status.State == apiv1.JobState_JOB_STATE_PENDING {
		s.pending.Put(pendingKey(j))
	}
	if !Ended(j.Status.State) {
		s.active.Put(j.Id)
	}
	if needsPerson(j) {
		s.needy.Put(j.Id)
	}
	s.relate(old, j)
	s.tally.Job(old, j)
	if j.Status.Attempt > 0 {
		s.tally.Hold(j, s.Attempt(j.Id, j.Status.Attempt))
	}
	s.changed(ChangeJob, PackAttempt(j.Id, 0), 0, old.GetRevision(), j.Revision)
}

// relate brings what is derived of how jobs hang together up to a change; one of them may be nil.
func (s *State) relate(old, now *apiv1.Job) {
	s.indexElements(old, now)
	s.indexWaits(old, now)
	s.indexInputs(old, now)
	s.indexName(old, now)
	s.indexDeadline(old, now)
	replaceUse(s.users, useOfJob(old), useOfJob(now))
}

func (s *State) unindexJob(j *apiv1.Job) {
	s.byState[j.Status.State]--
	if j.Status.State == apiv1.JobState_JOB_STATE_PENDING {
		s.pending.Delete(pendingKey(j))
	}
	if !Ended(j.Status.State) {
		s.active.Delete(j.Id)
	}
	if needsPerson(j) {
		s.needy.Delete(j.Id)
	}
}

func needsPerson(j *apiv1.Job) bool { return j.Status.Intervention != nil && !Ended(j.Status.State) }

// RemoveJob removes a job with its attempts, steps and ledger, and remembers that for watches. The job must have ended, and be
// accounted for on every node.
func (s *State) RemoveJob(id uint32) {
	j := s.Job(id)
	if j == nil {
		return
	}
	for _, step := range slices.Collect(s.Steps(id)) {
		key := stepKeyOf(id, step.Attempt, step.Id)
		s.steps.Delete(key)
		s.liveSteps.Delete(key)
		s.changes.Delete(changeKey{rev: RevOf(step.Revision), kind: ChangeStep, a: key.attempt, b: key.order})
	}
	for _, a := range slices.Collect(s.Attempts(id)) {
		key := PackAttempt(id, a.Number)
		s.attempts.Delete(key)
		s.changes.Delete(changeKey{rev: RevOf(a.Revision), kind: ChangeAttempt, a: key})
	}
	if l := s.LedgerRecord(id); l != nil {
		s.ledgers.Delete(id)
		s.changes.Delete(changeKey{rev: RevOf(l.Revision), kind: ChangeLedger, a: PackAttempt(id, 0)})
	}
	s.keepKeyAfterRemoval(j)
	s.unindexJob(j)
	s.relate(j, nil)
	s.jobs.Delete(id)
	s.changes.Delete(changeKey{rev: RevOf(j.Revision), kind: ChangeJob, a: PackAttempt(id, 0)})
	s.bury(&logv1.Tombstone{Kind: "job", Key: uint64(id), Revision: s.revision})
}

// bury stores a tombstone and forgets the oldest beyond the bound.
func (s *State) bury(t *logv1.Tombstone) {
	rev, job := RevOf(t.Revision), uint32(t.Key)
	s.tombstones.Put(tombKey{rev, job}, t)
	s.changes.Put(changeKey{rev: rev, kind: ChangeJob, removed: true, a: PackAttempt(job, 0)})
	for s.tombstones.Len() > MaxTombstones {
		key, _, _ := s.tombstones.First()
		s.tombstones.Delete(key)
		s.changes.Delete(changeKey{rev: key.rev, kind: ChangeJob, a: PackAttempt(key.job, 0)})
		s.horizon = key.rev
	}
}

// PutAttempt stores an attempt. Its revision must be set.
func (s *State) PutAttempt(a *apiv1.Attempt) {
	key := PackAttempt(a.JobId, a.Number)
	old := s.Attempt(a.JobId, a.Number)
	s.attempts.Put(key, a)
	if a.State != apiv1.AttemptState_ATTEMPT_STATE_ENDED {
		s.live.Put(key)
	} else {
		s.live.Delete(key)
	}
	s.indexKeeping(key, a)
	if a.AwaitsVerdict {
		s.unjudged.Put(key)
	} else if old.GetAwaitsVerdict() {
		s.unjudged.Delete(key)
	}
	if old == nil || !isSameList(old.Unaccounted, a.Unaccounted) {
		for _, n := range old.GetUnaccounted() {
			s.onNode.Delete(nodeAttempt{n, key})
		}
		for _, n := range a.Unaccounted {
			s.onNode.Put(nodeAttempt{n, key})
		}
	}
	if j := s.Job(a.JobId); j.GetStatus().GetAttempt() == a.Number {
		s.tally.Hold(j, a)
	}
	s.changed(ChangeAttempt, key, 0, old.GetRevision(), a.Revision)
}

// isSameList does not read a list that two records share.
func isSameList(a, b []uint32) bool {
	isShared := len(a) == len(b) && len(a) > 0 && &a[0] == &b[0]
	return isShared || slices.Equal(a, b)
}

// PutAccounted stores an attempt from whose unaccounted nodes one was taken out. It costs the same for any number of nodes.
func (s *State) PutAccounted(a *apiv1.Attempt, node uint32) {
	key := PackAttempt(a.JobId, a.Number)
	old := s.Attempt(a.JobId, a.Number)
	s.attempts.Put(key, a)
	s.onNode.Delete(nodeAttempt{node, key})
	s.indexKeeping(key, a)
	s.changed(ChangeAttempt, key, 0, old.GetRevision(), a.Revision)
}

func (s *State) indexKeeping(key uint64, a *apiv1.Attempt) {
	if a.KeepUntil != nil {
		s.keeping.Put(key)
	} else {
		s.keeping.Delete(key)
	}
}

// PutLedger stores a job's ledger. Its revision must be set.
func (s *State) PutLedger(l *logv1.Ledger) {
	old := s.LedgerRecord(l.JobId)
	s.ledgers.Put(l.JobId, l)
	s.changed(ChangeLedger, PackAttempt(l.JobId, 0), 0, old.GetRevision(), l.Revision)
}

// PutStep stores a step. Its revision must be set.
func (s *State) PutStep(step *apiv1.Step) {
	key := stepKeyOf(step.JobId, step.Attempt, step.Id)
	old, _ := s.steps.Get(key)
	s.steps.Put(key, step)
	if StepEnded(step.State) {
		s.liveSteps.Delete(key)
	} else {
		s.liveSteps.Put(key)
	}
	s.changed(ChangeStep, key.attempt, key.order, old.GetRevision(), step.Revision)
}

// Ailing reports whether checks found something on a node or drained it, or it has a reboot or a repair.
func Ailing(n *apiv1.Node) bool {
	return len(n.Conditions) > 0 || n.DrainedByHealth || n.HealthDrainWithheld || n.ResumeTime != nil || n.Reboot != nil || n.Repair != nil
}

// PutNode stores a node. Its revision must be set. It touches the node only if CPUs leave or enter service,
// which the agent may have lent to a job: see Touch.
func (s *State) PutNode(n *apiv1.Node) {
	old := s.Node(n.Number)
	s.nodes.Put(n.Number, n)
	if old == nil {
		s.nodeNames.Put(nodeName{n.Spec.Name, n.Number})
		s.admit(n, nil)
		s.indexFeatures(n, nil)
	} else if old.Spec != n.Spec {
		s.admit(n, old)
		s.indexFeatures(n, old.Spec.Features)
	}
	if old != nil && !slices.Equal(old.CpusUnusableMask, n.CpusUnusableMask) {
		s.Touch(n.Number)
	}
	s.indexPower(old, n)
	s.faulty.add(old, -1)
	s.faulty.add(n, 1)
	if Removed(old) {
		s.removedNodes--
	}
	if Removed(n) {
		s.removedNodes++
	}
	specChanged := old == nil || old.Spec != n.Spec
	if at := RevOf(n.Revision); specChanged && at.Compare(s.nodeSpecsAt) > 0 {
		s.nodeSpecsAt = at
	}
	if Ailing(n) {
		s.ailing.Put(n.Number)
	} else if old != nil && Ailing(old) {
		s.ailing.Delete(n.Number)
	}
	s.changed(ChangeNode, uint64(n.Number), 0, old.GetRevision(), n.Revision)
}

// PutMember stores an announced controller.
func (s *State) PutMember(m *apiv1.Member) {
	s.members.Put(m.Id, m)
	s.clusterChanged()
}

// RemoveMember forgets a controller and reports whether it was known.
func (s *State) RemoveMember(id string) bool {
	if !s.members.Delete(id) {
		return false
	}
	s.clusterChanged()
	return true
}

// PutBlob stores a complete blob or an upload.
func (s *State) PutBlob(key BlobKey, b *logv1.BlobRecord) {
	old, found := s.blobs.Get(key)
	replaceUse(s.users, useOfBlob(old), useOfBlob(b))
	if !found && key.Upload != 0 {
		s.uploads++
		s.uploadKeys = append(slices.Clip(s.uploadKeys), key)
	}
	s.blobs.Put(key, b)
}

// RemoveBlob removes a complete blob or an upload.
func (s *State) RemoveBlob(key BlobKey) {
	replaceUse(s.users, useOfBlob(s.BlobAt(key)), UserUse{})
	if s.blobs.Delete(key) && key.Upload != 0 {
		s.uploads--
		s.uploadKeys = slices.DeleteFunc(slices.Clone(s.uploadKeys), func(k BlobKey) bool { return k == key })
	}
}

// PutRequest remembers an answer.
func (s *State) PutRequest(r *Request) {
	s.requests.Put(r.ID, r)
	s.expiry.Put(expiryKey{r.ExpiryNs(), r.ID})
}

// RemoveRequest forgets an answer.
func (s *State) RemoveRequest(r *Request) {
	s.requests.Delete(r.ID)
	s.expiry.Delete(expiryKey{r.ExpiryNs(), r.ID})
}
