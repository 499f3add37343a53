package fsm

import (
	"cmp"
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/proto/dependency"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// unit is what the twin of arrays and dependencies knows of an element, or of a job that is no array. It knows nothing of records.
type unit struct {
	job, index       uint32
	array            bool
	name             string
	waits, nodes, ok bool // not ended and without nodes; with nodes; ended well
	held, begun      bool
	left             []dependency.Condition
	anyOf, kills     bool
	throttle, runs   uint32
	cpu              uint64
}

func (u *unit) ended() bool { return !u.waits && !u.nodes }

func (u *unit) failed() bool { return u.ended() && !u.ok }

type arrayTwin struct{ units []*unit }

func (w *arrayTwin) of(job uint32) (all []*unit) {
	for _, u := range w.units {
		if u.job == job {
			all = append(all, u)
		}
	}
	return all
}

// judge says of a condition: 1 fulfilled, -1 impossible.
func (w *arrayTwin) judge(u *unit, c *dependency.Condition) int {
	if c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON {
		for _, o := range w.units {
			if o.name == u.name && o.job < u.job && !o.ended() {
				return 0
			}
		}
		return 1
	}
	others := w.of(c.Job)
	if c.One || c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING && u.array && len(others) > 0 && others[0].array {
		index := c.Element
		if !c.One {
			index = u.index
		}
		if others = slices.DeleteFunc(others, func(o *unit) bool { return o.index != index }); len(others) == 0 {
			return -1
		}
	}
	all := func(is func(*unit) bool) bool {
		return !slices.ContainsFunc(others, func(o *unit) bool { return !is(o) })
	}
	anyFailed := slices.ContainsFunc(others, (*unit).failed)
	verdict := func(good, bad bool) int {
		switch {
		case bad:
			return -1
		case good:
			return 1
		}
		return 0
	}
	switch c.Kind {
	case apiv1.DependencyKind_DEPENDENCY_KIND_AFTER:
		return verdict(all(func(o *unit) bool { return o.begun || o.ended() }), false)
	case apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_ANY:
		return verdict(all((*unit).ended), false)
	case apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_NOT_OK:
		return verdict(anyFailed && all((*unit).ended), !anyFailed && all((*unit).ended))
	default:
		return verdict(all((*unit).ended), anyFailed)
	}
}

// reopen forgets what could not happen because of how a job ended.
func (w *arrayTwin) reopen(job uint32) {
	for _, u := range w.units {
		for i := range u.left {
			u.left[i].Never = u.left[i].Never && u.left[i].Job != job
		}
	}
}

// settle looks at everybody's conditions until nothing changes.
func (w *arrayTwin) settle() {
	for changed := true; changed; {
		changed = false
		for _, u := range w.units {
			if !u.waits || len(u.left) == 0 {
				continue
			}
			never, done, remain := 0, 0, u.left[:0:0]
			for _, c := range u.left {
				if !c.Never {
					switch w.judge(u, &c) {
					case 1:
						done++
						changed = true
						continue
					case -1:
						c.Never, changed = true, true
					}
				}
				if c.Never {
					never++
				}
				remain = append(remain, c)
			}
			if u.left = remain; u.anyOf && done > 0 {
				u.left = nil
			}
			if len(u.left) > 0 && u.kills && (u.anyOf && never == len(u.left) || !u.anyOf && never > 0) {
				u.waits, u.held, changed = false, false, true
			}
		}
	}
}

// arrayWalk does random things with arrays, and jobs that depend on one another, to a machine and to the twin.
type arrayWalk struct {
	*rig
	rng  *rand.Rand
	twin arrayTwin
	jobs []uint32
	// wrong is the first decision that the twin would not have made.
	wrong error
}

func (w *arrayWalk) record(u *unit) *apiv1.Job {
	if u.array {
		return w.m.s.Element(u.job, u.index)
	}
	return w.m.s.Job(u.job)
}

func (w *arrayWalk) submitOne() {
	spec := batchSpec()
	spec.Requeue, spec.Name = true, string(rune('a'+w.rng.Intn(3)))
	spec.KillOnInvalidDependency = w.rng.Intn(3) == 0
	spec.AnyDependency = w.rng.Intn(4) == 0
	if w.rng.Intn(2) == 0 {
		spec.Array = []string{"0-3", "1-9:2", "0-8", "2,5"}[w.rng.Intn(4)]
		spec.ArrayThrottle = uint32(w.rng.Intn(4))
	}
	for range w.rng.Intn(4) {
		c := dependency.Condition{Kind: apiv1.DependencyKind(1 + w.rng.Intn(6))}
		if c.Kind != apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON {
			if len(w.jobs) == 0 {
				continue
			}
			others := w.twin.of(w.jobs[w.rng.Intn(len(w.jobs))])
			o := others[w.rng.Intn(len(others))]
			if c.Job = o.job; o.array && w.rng.Intn(3) == 0 {
				c.One, c.Element = true, o.index
			}
		}
		spec.Dependencies = append(spec.Dependencies, c.Message())
	}
	id := w.submit(alice, spec)
	w.jobs = append(w.jobs, id)
	u := unit{job: id, name: spec.Name, waits: true, anyOf: spec.AnyDependency, kills: spec.KillOnInvalidDependency, throttle: spec.ArrayThrottle}
	for _, d := range spec.Dependencies {
		u.left = append(u.left, dependency.Of(d))
	}
	if spec.Array == "" {
		w.twin.units = append(w.twin.units, &u)
		return
	}
	set, _ := indexes.Read(spec.Array)
	for index := range set.All() {
		one := u
		one.index, one.array, one.left = index, true, slices.Clone(u.left)
		w.twin.units = append(w.twin.units, &one)
	}
}

// placeOne tries to place a job that waits, whether it may or not.
func (w *arrayWalk) placeOne(u *unit) {
	job := w.record(u)
	busy := uint64(0)
	placed := uint32(0)
	for _, o := range w.twin.units {
		if o.nodes {
			busy |= o.cpu
			if o.job == u.job {
				placed++
			}
		}
	}
	if busy == ^uint64(0) {
		return
	}
	cpu := uint64(1)
	for busy&cpu != 0 {
		cpu <<= 1
	}
	p := &logv1.Place{JobId: job.Id, Attempt: job.Status.Attempt + 1, PlacementNumber: 1, Partition: "main", Placement: w.placement(cpu, 0, 1)}
	p.Placement.Groups[0].MemoryMb = 1
	if u.array {
		p.ArrayIndex = &u.index
	}
	refusal := w.do(member, p).Refusal
	may := u.waits && !u.held && len(u.left) == 0 && (u.throttle == 0 || placed < u.throttle)
	if (refusal == nil) != may {
		w.wrong = fmt.Errorf("%+v was placed: %v", u, refusal)
		return
	}
	if refusal != nil {
		return
	}
	u.waits, u.nodes, u.cpu = false, true, cpu
	u.runs++
	job = w.record(u)
	w.must(member, &logv1.StartAttempt{JobId: job.Id, Fence: w.m.s.Attempt(job.Id, job.Status.Attempt).Fence, Prepared: prepared(p.Placement)})
	u.begun = true
}

// some returns units of one array, and how they are named.
func (w *arrayWalk) some() (units []*unit, ids []uint32, elements []*apiv1.ArrayElements) {
	all := w.twin.of(w.jobs[w.rng.Intn(len(w.jobs))])
	if !all[0].array || w.rng.Intn(4) == 0 {
		return all, []uint32{all[0].job}, nil
	}
	var list []uint32
	for _, u := range all {
		if w.rng.Intn(3) == 0 {
			units, list = append(units, u), append(list, u.index)
		}
	}
	if len(list) == 0 {
		return nil, nil, nil
	}
	return units, nil, []*apiv1.ArrayElements{{JobId: all[0].job, Indexes: indexes.Collect(list).String()}}
}

func (w *arrayWalk) step() {
	if len(w.jobs) == 0 || w.rng.Intn(8) == 0 && len(w.jobs) < 25 {
		w.submitOne()
		return
	}
	u := w.twin.units[w.rng.Intn(len(w.twin.units))]
	switch n := w.rng.Intn(12); {
	case u.nodes && n < 9:
		job := w.record(u)
		code := uint32(w.rng.Intn(3) / 2)
		fence := w.m.s.Attempt(job.Id, job.Status.Attempt).Fence
		w.finish(job.Id, fence, code)
		u.nodes, u.ok = false, code == 0
	case n < 8:
		w.placeOne(u)
	case n == 8:
		units, ids, elements := w.some()
		w.do(alice, &logv1.CancelJobs{JobIds: ids, Elements: elements})
		for _, u := range units {
			if u.waits {
				u.waits, u.ok, u.held = false, false, false
			} else if u.nodes {
				job := w.record(u)
				w.report(1, job.Id, w.m.s.Attempt(job.Id, job.Status.Attempt).Fence, &logv1.AttemptReaped{})
				u.nodes, u.ok = false, false
			}
		}
	case n < 11:
		units, ids, elements := w.some()
		w.do(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: ids, Elements: elements, Change: &apiv1.UpdateJobRequest_Hold{Hold: n == 9}}})
		for _, u := range units {
			if u.waits {
				u.held = n == 9
			}
		}
	default:
		units, ids, elements := w.some()
		w.do(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: ids, Elements: elements, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}})
		for _, u := range units {
			if u.nodes {
				job := w.record(u)
				w.report(1, job.Id, w.m.s.Attempt(job.Id, job.Status.Attempt).Fence, &logv1.AttemptReaped{})
			}
			if u.ended() {
				w.twin.reopen(u.job)
				for i := range u.left {
					u.left[i].Never = false
				}
				// Which namesakes a requeued singleton waits for has its own test; the twin follows the conditions from here.
				if job := w.record(u); job.Status.State == jobPending && slices.ContainsFunc(job.Spec.Dependencies, dependency.IsSingleton) {
					u.left, u.anyOf = depend.OpenConditions(job)
				}
			}
			u.waits, u.nodes, u.ok = true, false, false
		}
	}
}

// compare compares every element with the record that stands for it.
func (w *arrayWalk) compare() error {
	w.twin.settle()
	v := w.m.Publish()
	if err := CheckInvariants(v); err != nil {
		return err
	}
	for _, u := range w.twin.units {
		job := v.Job(u.job)
		if u.array {
			job = v.Element(u.job, u.index)
		}
		if job == nil {
			return fmt.Errorf("%+v is lost", u)
		}
		s := job.Status
		if u.waits != (s.State == jobPending) || u.nodes != (s.State == jobRunning) || u.ended() && u.ok != (s.State == jobCompleted) || u.held != (s.Held != 0) || s.Attempt != u.runs {
			return fmt.Errorf("%+v is %s", u, text(job))
		}
		if u.waits && dependency.Write(u.left, u.anyOf) != s.Dependency {
			return fmt.Errorf("%+v waits for %s", u, s.Dependency)
		}
	}
	return nil
}

func walkArrays(t *testing.T, seed int64, steps int, faults Faults) error {
	w := &arrayWalk{rig: newRig(t, WithFaults(faults)), rng: rand.New(rand.NewSource(seed))}
	w.boot()
	w.join("n1", 64, 0)
	for range steps {
		w.ms += 1000
		w.step()
		if err := cmp.Or(w.wrong, w.compare()); err != nil {
			return err
		}
	}
	restored := New()
	v := w.m.Publish()
	if err := restored.Restore(strings.NewReader(string(snapshotOf(t, v)))); err != nil {
		return err
	}
	if err := CheckInvariants(restored.Publish()); err != nil {
		return fmt.Errorf("restored: %w", err)
	}
	for job := range restored.Publish().Jobs(0) {
		if got, want := text(job), text(v.Job(job.Id)); got != want {
			return fmt.Errorf("restored %s, was %s", got, want)
		}
	}
	return nil
}

// Every element runs as often as it should, and when it should, whatever was done to others: the records, which stand for many, agree with a list of
// all elements.
func TestArraysAndDependenciesAgreeWithAList(t *testing.T) {
	for seed := range int64(30) {
		if err := walkArrays(t, seed, 220, Faults{}); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}
