package depend

import (
	"fmt"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// What a job depends on is looked at when the other job starts or ends: see review.go. JobStatus.dependency has what is left: a condition that was
// fulfilled stays so, whatever becomes of the other job. One that never can be is open again when the other job is queued again: so pipelines are repaired.

// maxCycle bounds the jobs that are searched for a dependency cycle. A longer cycle shows as a chain that never starts.
const maxCycle = 10_000

// OpenConditions returns the conditions that a job waits for.
func OpenConditions(job *apiv1.Job) ([]dependency.Condition, bool) {
	all, anyOf, err := dependency.Parse(job.Status.Dependency)
	if err != nil {
		panic(fmt.Sprintf("fsm: job %d has the dependency %q: %v", job.Id, job.Status.Dependency, err)) // we wrote it
	}
	return all, anyOf
}

// Conditions writes dependencies as JobStatus has them.
func Conditions(all []*apiv1.Dependency, anyOf bool) string {
	return dependency.Write(conditionsOf(all), anyOf)
}

// JobChanged notes that a job started, became ready or ended, or has another name: others may wait for that. old is the job as it was.
func (m *Manager) JobChanged(old, now *apiv1.Job) {
	becameReady := now.Status.ServicesReady && !old.Status.ServicesReady
	if m.State.Level() >= level.Arrays && (old.Status.State != now.Status.State || old.Spec.Name != now.Spec.Name || becameReady) {
		use := m.State.ArrayUse(now.Status.ArrayJobId)
		m.moved = append(m.moved, move{old, now.Id, use.Failed == 1, decidesWhole(old, now, use)})
	}
}

// move is a job as it was before it changed. Its id is that of the record that has changed: it may have been part of another.
type move struct {
	old *apiv1.Job
	id  uint32
	// first: it may be the first of its array that failed.
	first bool
	// decidesWhole: the change may decide conditions on its whole array.
	decidesWhole bool
}

// ReleaseWaiting looks at all that waited for what a command changed, and at what waited for these, until nothing changes any more.
func (m *Manager) ReleaseWaiting() {
	for _, moved := range m.moved {
		if now := m.State.Job(moved.id); now != nil && now.Status.State == records.JobPending && state.Ended(moved.old.Status.State) {
			m.Reopen(now)
		}
	}
	for i := 0; i < len(m.moved); i++ {
		now := m.State.Job(m.moved[i].id)
		if now == nil {
			continue
		}
		if now.Status.State == records.JobPending && now.Status.Dependency != "" {
			m.Reassess(now)
		}
		if m.State.Level() >= level.BoundedEntries {
			m.reviewWaiters(m.moved[i], now)
		} else if now.Status.State == records.JobRunning || state.Ended(now.Status.State) {
			m.releaseAfter(now, m.moved[i].first)
		}
		m.releaseSingletons(m.moved[i].old)
		m.Evaluations.FollowEvaluations(now)
		m.reviewTrainingWaiters(m.moved[i], now)
	}
	clear(m.moved)
	m.moved, m.requeued, m.upstream = m.moved[:0], nil, nil
}

// Reopen opens the conditions again that could not be fulfilled because of how a job ended that is queued again, and its own.
func (m *Manager) Reopen(now *apiv1.Job) {
	m.openAndQueue(now, func(dependency.Condition) bool { return true })
	if m.State.Level() < level.BoundedEntries {
		m.reopenWaiters(now)
		return
	}
	m.noteRequeued(now)
}

func (m *Manager) noteRequeued(now *apiv1.Job) {
	if m.requeued == nil {
		m.requeued = map[uint32]bool{}
	}
	m.requeued[now.Id], m.requeued[state.Array(now)] = true, true
}

// openAndQueue opens some conditions of a job that waits. They are looked at when the command is applied.
func (m *Manager) openAndQueue(job *apiv1.Job, which func(dependency.Condition) bool) {
	if m.openAgain(job, which) != nil {
		m.moved = append(m.moved, move{old: job, id: job.Id})
	}
}

// openAgain opens some conditions of a job that waits, and returns the job; nil if it has not changed.
func (m *Manager) openAgain(job *apiv1.Job, which func(dependency.Condition) bool) *apiv1.Job {
	if job == nil || job.Status.State != records.JobPending {
		return nil
	}
	all, anyOf := OpenConditions(job)
	open := false
	for i := range all {
		if c := &all[i]; c.Never && which(*c) {
			c.Never, open = false, true
		}
	}
	if !open {
		return nil
	}
	m.Budget.Spend(store.RecordCost + len(all))
	return m.ChangeJob(job, func(s *apiv1.JobStatus) {
		s.Dependency, s.Sentence = dependency.Write(all, anyOf), ""
		s.Reason = records.StandingReason(s)
	})
}

// releaseSingletons looks at those that wait for jobs of a name and user to end, in order: when one still has to wait, so have all after it.
func (m *Manager) releaseSingletons(old *apiv1.Job) {
	var waiting []*apiv1.Job
	for job := range m.State.Singletons(old) {
		if m.State.Predecessor(job) != nil {
			break
		}
		waiting = append(waiting, job)
	}
	for _, job := range waiting {
		m.Reassess(m.State.Job(job.Id))
	}
}

// OnPart gives some elements of a record one of their own, stored, and does something with it.
func (m *Manager) OnPart(job *apiv1.Job, some indexes.Set, do func(*apiv1.Job)) {
	some, rest := state.Elements(job).Split(some)
	if rest.Empty() {
		do(job)
		return
	}
	part, refusal := m.copyElements(job, some)
	if refusal != nil {
		return // No ids are left: they stay together, and wait.
	}
	m.State.PutJob(part)
	m.TakeElementsOut(job.Id, rest)
	do(part)
}

// verdict is what is known of a condition.
type verdict int

const (
	Waiting verdict = iota
	fulfilled
	impossible
)

// stand is how far a job, or all elements of an array, have come.
type stand struct {
	known, begun, ended, failed bool
	since                       *timestamppb.Timestamp // of the beginning
}

func standOf(v *state.View, c dependency.Condition) stand {
	job := v.Job(c.Job)
	if c.One {
		job = v.Element(c.Job, c.Element)
	} else if use := v.ArrayUse(c.Job); use != (state.ArrayUse{}) {
		ended := use.Active == 0
		failed := use.Failed > 0 || (ended && lostElementsInRestore(v, c.Job))
		return stand{known: true, begun: use.Unbegun == 0, ended: ended, failed: failed, since: v.Now()}
	}
	return standOfJob(v, job)
}

func standOfJob(v *state.View, job *apiv1.Job) stand {
	if job == nil {
		return stand{}
	}
	st := job.Status
	s := stand{known: true, ended: state.Ended(st.State), since: st.StartTime}
	s.begun = s.ended || st.StartTime != nil
	s.failed = s.ended && st.State != records.JobCompleted
	if s.since == nil {
		s.since = v.Now()
	}
	return s
}

// VerdictOn says whether a condition is fulfilled, and from when on.
func VerdictOn(v *state.View, job *apiv1.Job, c *dependency.Condition) (verdict, *timestamppb.Timestamp) {
	if c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON {
		if v.Predecessor(job) == nil {
			return fulfilled, nil
		}
		return Waiting, nil
	}
	if isOnStage(*c) {
		return judgeStage(v, *c), nil
	}
	s := standOf(v, *c)
	if c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING && !c.One && job.Status.ArrayJobId != 0 && v.ArrayUse(c.Job) != (state.ArrayUse{}) {
		first := state.Elements(job).First() // The others are as far: see divide.
		if s = standOfJob(v, v.Element(c.Job, first)); !s.known && !submittedElements(v, c.Job).Contains(first) {
			return impossible, nil
		}
	}
	if !s.known && needsSuccess(v, *c) {
		return impossible, nil
	}
	if !s.known {
		return fulfilled, nil // It ended so long ago that it is forgotten, or never was: Slurm does not wait for it either.
	}
	switch c.Kind {
	case apiv1.DependencyKind_DEPENDENCY_KIND_AFTER:
		if s.begun {
			return fulfilled, &timestamppb.Timestamp{Seconds: s.since.Seconds + int64(c.DelayS), Nanos: s.since.Nanos}
		}
	case apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_ANY:
		if s.ended {
			return fulfilled, nil
		}
	case apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_NOT_OK:
		switch {
		case s.ended && s.failed:
			return fulfilled, nil
		case s.ended:
			return impossible, nil
		case s.failed && v.Level() < level.Archive:
			// The failed element may be pruned before the array ends, so the condition remembers the failure. From level.Archive
			// on, an active array keeps all its records, and a requeue can undo the failure.
			c.Kind = apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_ANY
		}
	default: // afterok, aftercorr
		switch {
		case s.failed:
			return impossible, nil
		case s.ended:
			return fulfilled, nil
		}
	}
	return Waiting, nil
}

// divide returns those of a record's elements that wait for others of another array that are not as far as the one that the first element waits for.
func (m *Manager) divide(job *apiv1.Job, c dependency.Condition) indexes.Set {
	elements := state.Elements(job)
	if c.Never || c.One || c.Kind != apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING || elements.Count() < 2 || m.State.ArrayUse(c.Job) == (state.ArrayUse{}) {
		return indexes.Set{}
	}
	if had, _ := elements.Split(submittedElements(m.View(), c.Job)); had.Count() < elements.Count() && !had.Empty() {
		return had
	}
	first := standOfJob(m.View(), m.State.Element(c.Job, elements.First()))
	var alike indexes.Set // or all that are known, if the first one is not
	var single []uint32
	for _, other := range m.State.ElementRecords(c.Job, elements, false) {
		m.Budget.Spend(1)
		if s := standOfJob(m.View(), other); first.known && (s.ended != first.ended || s.failed != first.failed) {
			continue
		}
		if covers := state.Elements(other); covers.Count() == 1 {
			single = append(single, covers.First())
		} else {
			alike = alike.Union(covers)
		}
	}
	in, out := elements.Split(alike.Union(indexes.Collect(single)))
	if first.known {
		return out
	}
	return in
}

// submittedElements returns all elements that an array was submitted with.
func submittedElements(v *state.View, array uint32) indexes.Set {
	for job := range v.ArrayRecords(array, false) {
		if set, err := indexes.Read(job.Spec.Array); err == nil {
			return set
		}
	}
	return indexes.Set{}
}

// Reassess looks at what a waiting job depends on, and lets it go, or says that it will never start.
func (m *Manager) Reassess(job *apiv1.Job) {
	ledger.Inherit(m.Tx, job)
	if m.State.Level() >= level.BoundedEntries {
		job = m.reopenRequeued(job)
	}
	all, anyOf := OpenConditions(job)
	if len(all) == 0 {
		return
	}
	m.Budget.Spend(store.RecordCost + len(all))
	for _, c := range all {
		if others := m.divide(job, c); !others.Empty() {
			m.OnPart(job, others, m.Reassess)
			m.Reassess(m.State.Job(job.Id))
			return
		}
	}
	for _, c := range all {
		m.submitLastEvaluations(c)
		job = m.handOverByElement(job, c)
	}
	remain := all[:0:0]
	done, never := 0, 0
	var begin *timestamppb.Timestamp
	var producers []*apiv1.Job
	for _, c := range all {
		if !c.Never {
			result, from := VerdictOn(m.View(), job, &c)
			if result == fulfilled {
				producers = append(producers, m.findProducers(job, c)...)
				done++
				if records.Later(from, begin) {
					begin = from
				}
				continue
			}
			c.Never = result == impossible
		}
		if c.Never {
			never++
		}
		remain = append(remain, c)
	}
	if len(producers) > 0 {
		m.Budget.Spend(len(job.Status.Inputs))
		job = m.ChangeJob(job, func(s *apiv1.JobStatus) { outputs.GiveResults(m.Tx, job, s, producers) })
	}
	switch {
	case anyOf && done > 0, len(remain) == 0:
		m.letGo(job, begin)
	case anyOf && never == len(remain), !anyOf && never > 0:
		m.neverStarts(job, dependency.Write(remain, anyOf))
	default:
		if text := dependency.Write(remain, anyOf); text != job.Status.Dependency || job.Status.Reason != records.StandingReason(job.Status) || records.Later(begin, job.Spec.BeginTime) {
			m.ChangeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
				s.Dependency, s.Sentence = text, ""
				if records.Later(begin, spec.BeginTime) {
					spec.BeginTime = begin
				}
				s.Reason = records.StandingReason(s)
			})
		}
	}
}

// letGo lets a job start whose dependencies are fulfilled, from a time on.
func (m *Manager) letGo(job *apiv1.Job, begin *timestamppb.Timestamp) {
	change := func(s *apiv1.JobStatus) {
		s.Dependency, s.Sentence = "", ""
		s.Reason, s.EligibleTime = records.StandingReason(s), m.Now()
		if s.Held != 0 {
			s.EligibleTime = nil
		}
	}
	if begin == nil || !records.Later(begin, job.Spec.BeginTime) {
		begin = job.Spec.BeginTime
	}
	if !records.Later(begin, m.Now()) {
		m.ChangeJob(job, change)
		return
	}
	m.ChangeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		change(s)
		m.HoldWithoutInputs(job.Status, s)
		spec.BeginTime = begin
		if s.Held == 0 {
			s.Reason, s.EligibleTime = apiv1.WaitReason_WAIT_REASON_BEGIN_TIME, begin
		}
	})
}

// neverStarts says that a job will never start, or cancels it if its user wished so.
func (m *Manager) neverStarts(job *apiv1.Job, what string) {
	if job.Spec.KillOnInvalidDependency {
		m.ChangeJob(job, func(s *apiv1.JobStatus) {
			m.EndWaiting(s, records.JobCancelled, "cancelled because its dependency can never be satisfied: "+what)
			s.Dependency, s.Reason = what, records.ReasonNever
		})
		return
	}
	if job.Status.Dependency == what {
		return
	}
	m.ChangeJob(job, func(s *apiv1.JobStatus) {
		s.Dependency = what
		if s.Reason = records.StandingReason(s); s.Held == 0 {
			s.Sentence = "its dependency can never be satisfied: cancel the job, or change the dependency"
		}
	})
}

// RequirePending refuses what can only be changed while a job waits.
func RequirePending(job *apiv1.Job, why string) *apiv1.ErrorDetail {
	if job.Status.State != records.JobPending {
		return txn.Refuse("JOB_NOT_PENDING", txn.JobSubject(job.Id), "job %d is no longer pending; %s", job.Id, why)
	}
	return nil
}

// cyclic reports whether a job would wait for itself through others, as far as that is looked at.
func (m *Manager) cyclic(job *apiv1.Job, all []*apiv1.Dependency) bool {
	if m.upstream == nil { // A command gives all its jobs the same dependencies, and changes no job that these lead to.
		m.upstream = m.findUpstream(all)
	}
	return m.upstream[job.Id] || m.upstream[job.Status.ArrayJobId]
}

// findUpstream returns the jobs that some dependencies name, directly or through pending jobs.
func (m *Manager) findUpstream(all []*apiv1.Dependency) map[uint32]bool {
	seen := map[uint32]bool{} // only looked up
	var queue []uint32
	add := func(dependencies []*apiv1.Dependency) {
		for _, d := range dependencies {
			if id := d.JobId; id != 0 && !seen[id] && len(queue) < maxCycle {
				seen[id] = true
				queue = append(queue, id)
			}
		}
	}
	add(all)
	for i := 0; i < len(queue); i++ {
		if other := m.State.Job(queue[i]); other != nil && other.Status.State == records.JobPending {
			add(other.Spec.Dependencies)
		}
	}
	return seen
}

// needsSuccess reports whether a condition must not be taken as fulfilled when the other job's outcome is unknown.
func needsSuccess(v *state.View, c dependency.Condition) bool {
	asksForSuccess := c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK || c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING
	return asksForSuccess && v.Level() >= level.Archive
}

// CheckOutcomesKnown refuses a dependency on the success of a job that the view does not have, or on a stage that the job lacks.
func CheckOutcomesKnown(v *state.View, dependencies []*apiv1.Dependency) *apiv1.ErrorDetail {
	for _, d := range dependencies {
		if refusal := checkStage(v, dependency.Of(d)); refusal != nil {
			return refusal
		}
		if c := dependency.Of(d); needsSuccess(v, c) && !standOf(v, c).known {
			return txn.Refuse("DEPENDENCY_INVALID", txn.JobSubject(c.Job),
				"%s cannot be judged: job %d never existed, or is older than the cluster's history. Remove the dependency, or use afterany", c, c.Job)
		}
	}
	return nil
}

// lostElementsInRestore reports whether an array from before the last restore has fewer elements than it was submitted with.
// They may have been lost in an earlier restore.
func lostElementsInRestore(v *state.View, array uint32) bool {
	if records.LastRestore(v) == nil || array >= v.Rollback().NextJobId {
		return false
	}
	var known uint32
	for record := range v.ArrayRecords(array, false) {
		known += state.Elements(record).Count()
	}
	return known < submittedElements(v, array).Count()
}

// SetDependency replaces what a job depends on.
func (m *Manager) SetDependency(job *apiv1.Job, c *apiv1.DependencyChange) *apiv1.ErrorDetail {
	if refusal := RequirePending(job, "its dependencies mean nothing"); refusal != nil {
		return refusal
	}
	if refusal := access.CheckDependencyAccess(m.View(), m.Caller(), c.GetDependencies()); refusal != nil {
		return refusal
	}
	if refusal, _ := admission.CheckDependencies(m.View(), c.GetDependencies()); refusal != nil {
		return refusal
	}
	if refusal := CheckOutcomesKnown(m.View(), c.GetDependencies()); refusal != nil {
		return refusal
	}
	if m.cyclic(job, c.GetDependencies()) {
		return txn.Refuse("DEPENDENCY_CIRCULAR", txn.JobSubject(job.Id), "job %d would wait for jobs that wait for it", job.Id)
	}
	m.Devices.StopKeeping(m.LastAttempt(job))
	m.ChangeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		spec.Dependencies, spec.AnyDependency = c.GetDependencies(), c.GetAnyDependency()
		outputs.ForgetInputs(m.Tx, s)
		s.Dependency, s.Sentence = Conditions(spec.Dependencies, spec.AnyDependency), ""
		if s.Reason = records.StandingReason(s); s.Reason == apiv1.WaitReason_WAIT_REASON_UNSPECIFIED {
			s.EligibleTime = m.Now()
		}
	})
	m.moved = append(m.moved, move{old: job, id: job.Id}) // It is looked at when the command is applied: some elements may still have to leave their record.
	return nil
}
