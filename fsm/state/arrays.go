package state

import (
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/muster-hpc/muster/proto/dependency"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// An array is one record until its elements differ. Which record stands for an element, how far the elements have come, and who waits for whom is
// derived from the records, so that it is found without looking at them all.

// ArrayUse counts the records of an array by how far they have come.
type ArrayUse struct {
	// Active have not ended; Placed have nodes; Unbegun have neither started nor ended; Failed have ended, and not well; Ended have ended.
	Active, Placed, Unbegun, Failed, Ended uint32
	// Published have outputs.
	Published uint32
}

type arrayCount struct {
	array uint32
	use   ArrayUse
}

// elementKey finds a record by the elements that it stands for: of an array those that have not ended come first, and of these those of one element.
type elementKey struct {
	array       uint32
	ended, many bool
	first       uint32
	job         uint32
	last        uint32
}

func lessElement(a, b elementKey) bool {
	switch {
	case a.array != b.array:
		return a.array < b.array
	case a.ended != b.ended:
		return b.ended
	case a.many != b.many:
		return b.many
	case a.first != b.first:
		return a.first < b.first
	default:
		return a.job < b.job
	}
}

// namesake finds the jobs of a name and user that have not ended in the order of submission.
type namesake struct {
	name  uint64
	order uint32
	job   uint32
}

func lessNamesake(a, b namesake) bool {
	switch {
	case a.name != b.name:
		return a.name < b.name
	case a.order != b.order:
		return a.order < b.order
	default:
		return a.job < b.job
	}
}

// Array returns the id by which the elements of a job are named, and the job's own if it is no array: the order of submission.
func Array(j *apiv1.Job) uint32 {
	if j.Status.ArrayJobId != 0 {
		return j.Status.ArrayJobId
	}
	return j.Id
}

// Elements returns the elements that a record stands for; none if it is no array.
func Elements(j *apiv1.Job) indexes.Set {
	if j.Status.ArrayIndexes == "" {
		return indexes.Set{}
	}
	set, err := indexes.Read(j.Status.ArrayIndexes)
	if err != nil {
		panic(fmt.Sprintf("fsm/state: job %d has the elements %q: %v", j.Id, j.Status.ArrayIndexes, err)) // Apply writes them, and job reads them.
	}
	return set
}

// nameOf returns a number for the name and user of a job. Others may have the same one, which is looked at again. It is above all job ids.
func nameOf(j *apiv1.Job) uint64 {
	b := binary.LittleEndian.AppendUint32(make([]byte, 0, 64), j.Owner.GetUid())
	return xxhash.Sum64(append(b, j.Spec.GetName()...)) | 1<<63
}

// nameKeys returns a job's keys in the index of names; the job may be nil. A key that it does not have is zero.
func nameKeys(j *apiv1.Job) (keys [2]namesake) {
	if j == nil || Ended(j.Status.State) {
		return keys
	}
	keys[0] = namesake{nameOf(j), Array(j), j.Id}
	isFreeSingleton := j.Status.Dependency == "" && slices.ContainsFunc(j.Spec.Dependencies, dependency.IsSingleton)
	if j.Status.State != apiv1.JobState_JOB_STATE_PENDING || isFreeSingleton {
		keys[1] = namesake{underWay(keys[0].name), Array(j), j.Id}
	}
	return keys
}

// underWay returns the name under which the index has those namesakes again that have begun, or are singletons that may.
func underWay(name uint64) uint64 { return name &^ (1 << 63) }

// indexName brings the index of names up to a job's change. One of them may be nil.
func (s *State) indexName(old, now *apiv1.Job) {
	before, after := nameKeys(old), nameKeys(now)
	for i := range before {
		if before[i] == after[i] {
			continue
		}
		if before[i] != (namesake{}) {
			s.names.Delete(before[i])
		}
		if after[i] != (namesake{}) {
			s.names.Put(after[i])
		}
	}
}

func elementKeyOf(j *apiv1.Job) elementKey {
	set := Elements(j)
	return elementKey{array: j.Status.ArrayJobId, ended: Ended(j.Status.State), many: set.First() != set.Last(), first: set.First(), job: j.Id, last: set.Last()}
}

// count adds a record to the numbers, or takes it out.
func (u *ArrayUse) count(j *apiv1.Job, by uint32) {
	st := j.Status
	ended := Ended(st.State)
	for _, n := range []struct {
		field *uint32
		is    bool
	}{
		{&u.Active, !ended}, {&u.Ended, ended}, {&u.Failed, ended && st.State != apiv1.JobState_JOB_STATE_COMPLETED},
		{&u.Placed, st.State == apiv1.JobState_JOB_STATE_CONFIGURING || st.State == apiv1.JobState_JOB_STATE_RUNNING},
		{&u.Unbegun, !ended && st.StartTime == nil}, {&u.Published, st.OutputsBlob != ""},
	} {
		if n.is {
			*n.field += by
		}
	}
}

// indexElements does the same for the elements of arrays.
func (s *State) indexElements(old, now *apiv1.Job) {
	array := uint32(0)
	for _, j := range []*apiv1.Job{old, now} {
		if j != nil {
			array = j.Status.ArrayJobId
		}
	}
	if array == 0 {
		return
	}
	use := s.ArrayUse(array)
	if old != nil {
		use.count(old, ^uint32(0))
	}
	if now != nil {
		use.count(now, 1)
	}
	if use == (ArrayUse{}) {
		s.arrays.Delete(arrayCount{array: array})
	} else {
		s.arrays.Put(arrayCount{array, use})
	}
	if old != nil && now != nil && old.Status.ArrayIndexes == now.Status.ArrayIndexes && Ended(old.Status.State) == Ended(now.Status.State) {
		return
	}
	if old != nil {
		s.elements.Delete(elementKeyOf(old))
	}
	if now != nil {
		s.elements.Put(elementKeyOf(now))
	}
}

// StartBy returns the second since 1970 after which a job that waits can't end before its deadline any more; false if it has none.
func StartBy(j *apiv1.Job) (int64, bool) {
	if j == nil || j.Spec.Deadline == nil || j.Status.State != apiv1.JobState_JOB_STATE_PENDING {
		return 0, false
	}
	if j.Status.ContinuesRun {
		return j.Spec.Deadline.Seconds, true
	}
	if j.Spec.TimeMinS != 0 {
		return j.Spec.Deadline.Seconds - int64(min(j.Spec.TimeMinS, j.Status.TimeLimitS)), true
	}
	if j.Status.TimeLimitS == Unlimited {
		return j.Spec.Deadline.Seconds, true
	}
	return j.Spec.Deadline.Seconds - int64(j.Status.TimeLimitS), true
}

type startBy struct {
	second int64
	job    uint32
}

func (s *State) indexDeadline(old, now *apiv1.Job) {
	if by, has := StartBy(old); has {
		s.deadlines.Delete(startBy{by, old.Id})
	}
	if by, has := StartBy(now); has {
		s.deadlines.Put(startBy{by, now.Id})
	}
}

// Overdue yields the jobs that wait and could not end before their deadline if they began after a second since 1970.
func (v *View) Overdue(second int64) iter.Seq[*apiv1.Job] {
	return func(yield func(*apiv1.Job) bool) {
		for by := range v.deadlines.All() {
			if by.second >= second || !yield(v.Job(by.job)) {
				return
			}
		}
	}
}

// ArrayUse counts the records of an array; all are 0 if there is no such array.
func (v *View) ArrayUse(array uint32) ArrayUse {
	c, _ := v.arrays.Get(arrayCount{array: array})
	return c.use
}

// Element returns the record that stands for an element of an array, or nil.
func (v *View) Element(array, index uint32) *apiv1.Job {
	for _, ended := range []bool{false, true} {
		for key := range v.elements.From(elementKey{array: array, ended: ended, first: index}) {
			if key.array == array && key.ended == ended && !key.many && key.first == index {
				return v.Job(key.job)
			}
			break
		}
		for key := range v.elements.From(elementKey{array: array, ended: ended, many: true}) {
			if key.array != array || key.ended != ended || key.first > index {
				break
			}
			if j := v.Job(key.job); key.last >= index && Elements(j).Contains(index) {
				return j
			}
		}
	}
	return nil
}

// ArrayRecords yields the records of an array: those that have not ended first, and only those if active is set; within these those of one
// element by their index, then the others.
func (v *View) ArrayRecords(array uint32, active bool) iter.Seq[*apiv1.Job] {
	return func(yield func(*apiv1.Job) bool) {
		for key := range v.elements.From(elementKey{array: array}) {
			if key.array != array || active && key.ended || !yield(v.Job(key.job)) {
				return
			}
		}
	}
}

// ArrayRecordIDs returns the ids of the records that ArrayRecords yields.
func (v *View) ArrayRecordIDs(array uint32, active bool) (ids []uint32) {
	for key := range v.elements.From(elementKey{array: array}) {
		if key.array != array || active && key.ended {
			break
		}
		ids = append(ids, key.job)
	}
	return ids
}

// ElementRecords returns the records that stand for any of some elements of an array, in the order of ArrayRecords. active: only those that have
// not ended.
func (v *View) ElementRecords(array uint32, some indexes.Set, active bool) []*apiv1.Job {
	var records []*apiv1.Job
	for _, id := range v.ElementRecordIDs(array, some, active) {
		records = append(records, v.Job(id))
	}
	return records
}

// ElementRecordIDs returns their ids.
func (v *View) ElementRecordIDs(array uint32, some indexes.Set, active bool) (ids []uint32) {
	for _, ended := range []bool{false, true} {
		if active && ended {
			break
		}
		for key := range v.elements.From(elementKey{array: array, ended: ended, first: some.First()}) {
			if key.array != array || key.ended != ended || key.many || key.first > some.Last() {
				break
			}
			if some.Contains(key.first) {
				ids = append(ids, key.job)
			}
		}
		for key := range v.elements.From(elementKey{array: array, ended: ended, many: true}) {
			if key.array != array || key.ended != ended || key.first > some.Last() {
				break
			}
			if key.last < some.First() {
				continue
			}
			if in, _ := Elements(v.Job(key.job)).Split(some); !in.Empty() {
				ids = append(ids, key.job)
			}
		}
	}
	return ids
}

// Predecessor returns a job of the same name and user that was submitted before and has not ended, or nil.
func (v *View) Predecessor(j *apiv1.Job) *apiv1.Job {
	name := nameOf(j)
	for key := range v.names.From(namesake{name: name}) {
		if key.name != name || key.order >= Array(j) {
			return nil
		}
		if other := v.Job(key.job); other.Spec.Name == j.Spec.Name && other.Owner.Uid == j.Owner.Uid {
			return other
		}
	}
	return nil
}

// checkArrays compares what is derived for arrays and dependencies with the records.
func (v *View) checkArrays() error {
	uses := map[uint32]ArrayUse{}
	var elements []elementKey
	var waiting []waiter
	var names []namesake
	var deadlines []startBy
	for j := range v.Jobs(0) {
		if array := j.Status.ArrayJobId; array != 0 {
			use := uses[array]
			use.count(j, 1)
			uses[array] = use
			elements = append(elements, elementKeyOf(j))
		}
		waiting = append(waiting, waiterKeys(j)...)
		waiting = append(waiting, holderKeys(j)...)
		for _, key := range nameKeys(j) {
			if key != (namesake{}) {
				names = append(names, key)
			}
		}
		if by, has := StartBy(j); has {
			deadlines = append(deadlines, startBy{by, j.Id})
		}
	}
	for c := range v.arrays.All() {
		if uses[c.array] != c.use {
			return fmt.Errorf("array %d counts %+v records, there are %+v", c.array, c.use, uses[c.array])
		}
	}
	if v.arrays.Len() != len(uses) {
		return fmt.Errorf("%d arrays are counted, there are %d", v.arrays.Len(), len(uses))
	}
	if err := sameKeys("elements", elements, v.elements.All(), lessElement); err != nil {
		return err
	}
	if err := sameKeys("waiting jobs", waiting, v.waiting.All(), lessWaiter); err != nil {
		return err
	}
	if err := sameKeys("deadlines", deadlines, v.deadlines.All(), lessStartBy); err != nil {
		return err
	}
	return sameKeys("names", names, v.names.All(), lessNamesake)
}

func lessStartBy(a, b startBy) bool {
	return a.second < b.second || a.second == b.second && a.job < b.job
}

// sameKeys compares an index with what it should have. Equal keys are there once.
func sameKeys[K comparable](what string, want []K, got iter.Seq[K], less func(a, b K) bool) error {
	slices.SortFunc(want, func(a, b K) int {
		switch {
		case less(a, b):
			return -1
		case less(b, a):
			return 1
		default:
			return 0
		}
	})
	want = slices.Compact(want)
	if have := slices.Collect(got); !slices.Equal(want, have) {
		return fmt.Errorf("the index of %s has %d keys, there should be %d: %v, %v", what, len(have), len(want), have, want)
	}
	return nil
}

// Successors yields the jobs of the same name and user that were submitted after a job and have not ended.
func (v *View) Successors(j *apiv1.Job) iter.Seq[*apiv1.Job] { return v.successors(j, nameOf(j)) }

// SuccessorsUnderWay yields those of them that are not pending, or are singletons that wait for no job.
func (v *View) SuccessorsUnderWay(j *apiv1.Job) iter.Seq[*apiv1.Job] {
	return v.successors(j, underWay(nameOf(j)))
}

func (v *View) successors(j *apiv1.Job, name uint64) iter.Seq[*apiv1.Job] {
	return func(yield func(*apiv1.Job) bool) {
		for key := range v.names.From(namesake{name: name, order: Array(j) + 1}) {
			if key.name != name {
				return
			}
			other := v.Job(key.job)
			if other.Spec.Name == j.Spec.Name && other.Owner.Uid == j.Owner.Uid && !yield(other) {
				return
			}
		}
	}
}
