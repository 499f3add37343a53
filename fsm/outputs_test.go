package fsm

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// outputs returns a published object by its hash.
func (r *rig) outputs(sha string) string { return string(r.m.s.Blob(sha).GetData()) }

func (r *rig) publish(job, attempt uint32, json string) string {
	r.t.Helper()
	return r.do(alice, &logv1.PublishOutputs{JobId: job, Attempt: attempt, Json: []byte(json)}).Refusal.GetReason()
}

// end ends the first step of a batch job on its first node.
func (r *rig) end(job uint32, fence *apiv1.Fence, code uint32) {
	r.t.Helper()
	r.report(1, job, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, code, 0)})
}

func producer(t *testing.T, options ...Option) (*rig, uint32, *apiv1.Fence) {
	r := newRig(t, options...)
	r.boot()
	r.join("n1", 8, 4)
	r.join("n2", 8, 4)
	spec := batchSpec()
	spec.Requeue = true
	job := r.submit(alice, spec)
	if got := r.publish(job, 0, `{"a":1}`); got != "JOB_NOT_RUNNING" {
		t.Errorf("a job that waits published: %q", got)
	}
	return r, job, r.start(job, r.placement(1, 0, 1))
}

func TestOutputsAreThoseOfTheAttemptThatEndedWell(t *testing.T) {
	r, job, first := producer(t)
	for _, json := range []string{`{"loss": 0.5, "path":"/a","gone":1}`, `{"path" : "/data/x<1>", "gone":null, "list":[1, 2.50]}`} {
		if got := r.publish(job, 1, json); got != "" {
			t.Fatalf("refused: %s", got)
		}
	}
	want := `{"list":[1, 2.50],"loss":0.5,"path":"/data/x<1>"}`
	if got := r.outputs(r.m.s.Attempt(job, 1).OutputsBlob); got != want {
		t.Errorf("published %s, want %s", got, want)
	}
	r.check()
	// Its node fails: the next attempt has nothing, and what is left of the first publishes nothing.
	r.must(member, &logv1.EndAttempt{JobId: job, Fence: first, Failure: classHardware, Sentence: "the network is gone"})
	if got := r.publish(job, 1, `{"late":1}`); got != "JOB_NOT_RUNNING" {
		t.Errorf("an attempt that failed published: %q", got)
	}
	r.report(1, job, first, &logv1.AttemptReaped{})
	second := r.start(job, r.placement(1, 0, 1))
	if got := r.publish(job, 1, `{"late":1}`); got != "FENCE_STALE" {
		t.Errorf("a process of the first attempt published: %q", got)
	}
	if a := r.m.s.Attempt(job, 2); a.OutputsBlob != "" || r.m.s.Attempt(job, 1).OutputsBlob != "" {
		t.Errorf("what the first attempt published is still there: %s", text(a))
	}
	r.publish(job, 2, `{"loss":0.25}`)
	r.end(job, second, 0)
	if s := r.m.s.Job(job).Status; s.OutputsBlob != "" {
		t.Errorf("outputs are the job's before it ended: %s", text(s))
	}
	r.report(1, job, second, &logv1.AttemptReaped{})
	s := r.m.s.Job(job).Status
	if got := r.outputs(s.OutputsBlob); s.State != jobCompleted || got != `{"loss":0.25}` {
		t.Errorf("%s with the outputs %s", s.State, got)
	}
	r.check()
	r.must(member, &logv1.Prune{JobIds: []uint32{job}})
	if r.check(); r.m.s.Blob(s.OutputsBlob) != nil {
		t.Error("outputs of a job that is gone are kept")
	}
}

func TestAJobThatFailsHasNoOutputs(t *testing.T) {
	r, job, fence := producer(t)
	r.publish(job, 0, `{"loss":0.5}`)
	r.end(job, fence, 3)
	r.report(1, job, fence, &logv1.AttemptReaped{})
	if s := r.m.s.Job(job).Status; s.State != apiv1.JobState_JOB_STATE_FAILED || s.OutputsBlob != "" {
		t.Errorf("it is %s with the outputs %s", s.State, r.outputs(s.OutputsBlob))
	}
	r.check()
}

func TestOutputsAreBounded(t *testing.T) {
	r, job, _ := producer(t)
	large := fmt.Sprintf(`{"a":"%s"}`, strings.Repeat("x", 700<<10))
	for i, c := range []struct{ json, want string }{
		{large, ""},
		{strings.Replace(large, "a", "b", 1), "OUTPUTS_TOO_LARGE"},
		{`[1]`, "OUTPUTS_INVALID"}, {`null`, "OUTPUTS_INVALID"}, {`{"a":1`, "OUTPUTS_INVALID"}, {`{"":1}`, "OUTPUTS_INVALID"}, {"{\"a\":\"\xff\"}", "OUTPUTS_INVALID"},
		{fmt.Sprintf(`{"%s":1}`, strings.Repeat("x", 300)), "OUTPUTS_INVALID"},
		{`{"a":null}`, ""},
	} {
		if got := r.publish(job, 0, c.json); got != c.want {
			t.Errorf("object %d: %q, want %q", i, got, c.want)
		}
	}
	if got := r.m.s.Attempt(job, 1).OutputsBlob; got != "" {
		t.Errorf("an object without members is kept: %s", r.outputs(got))
	}
	if got := r.do(bob, &logv1.PublishOutputs{JobId: job, Json: []byte(`{"a":1}`)}).Refusal.GetReason(); got != "PERMISSION_DENIED" {
		t.Errorf("another user published: %q", got)
	}
	r.check()
}

// consumer submits a job that depends on others.
func (r *rig) consumer(on ...uint32) uint32 {
	spec := batchSpec()
	for _, id := range on {
		spec.Dependencies = append(spec.Dependencies, &apiv1.Dependency{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: id})
	}
	return r.submit(alice, spec)
}

func (r *rig) inputs(job uint32) map[string]string {
	all := map[string]string{}
	for _, in := range r.m.s.Job(job).Status.Inputs {
		name := fmt.Sprint(in.JobId)
		if in.ArrayIndex != nil {
			name += fmt.Sprint("_", *in.ArrayIndex)
		}
		all[name] = r.outputs(in.Blob)
	}
	return all
}

// What was published is handed over in the entry in which the job ends well, and stays though that job is removed.
func TestADependentKeepsWhatWasPublishedForIt(t *testing.T) {
	r, job, fence := producer(t)
	next := r.consumer(job)
	r.publish(job, 0, `{"loss":0.5}`)
	r.end(job, fence, 0)
	if got := r.inputs(next); len(got) != 0 {
		t.Fatalf("it has %v before the job has ended", got)
	}
	r.report(1, job, fence, &logv1.AttemptReaped{})
	late, theirs := r.consumer(job), r.submit(bob, &apiv1.JobSpec{Name: "x", Kind: apiv1.JobKind_JOB_KIND_RUN, WorkDir: "/", Args: []string{"x"},
		Dependencies: []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: job}}})
	if s := r.m.s.Job(next).Status; s.Dependency != "" {
		t.Errorf("it still waits: %s", text(s))
	}
	r.check()
	r.must(member, &logv1.Prune{JobIds: []uint32{job}})
	r.check()
	for _, id := range []uint32{next, late} {
		if got := r.inputs(id); got[fmt.Sprint(job)] != `{"loss":0.5}` {
			t.Errorf("job %d has %v", id, got)
		}
	}
	if got := r.inputs(theirs); len(got) != 0 {
		t.Errorf("a job of another user has %v", got)
	}
}

func TestElementsGetWhatTheirElementsPublished(t *testing.T) {
	r := newRig(t)
	r.boot()
	r.join("n1", 8, 4)
	array := func(kind apiv1.DependencyKind, on uint32) uint32 {
		spec := batchSpec()
		spec.Array = "0-2"
		if on != 0 {
			spec.Dependencies = []*apiv1.Dependency{{Kind: kind, JobId: on}}
		}
		return r.submit(alice, spec)
	}
	cpu := uint64(1)
	place := func(id, element uint32) uint32 {
		p := r.placement(cpu, 0, 1)
		cpu <<= 1
		job := r.m.s.Element(id, element)
		r.must(member, &logv1.Place{JobId: job.Id, Attempt: 1, PlacementNumber: 1, Placement: p, Partition: "main", ArrayIndex: &element})
		return r.m.s.Element(id, element).Id
	}
	first := array(0, 0)
	corresponding, whole := array(apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING, first), r.consumer(first)
	end := func(element uint32) {
		id := place(first, element)
		a := r.m.s.Attempt(id, 1)
		r.must(member, &logv1.StartAttempt{JobId: id, Fence: a.Fence, Prepared: prepared(a.Placement)})
		r.publish(id, 0, fmt.Sprintf(`{"element":%d}`, element))
		r.end(id, a.Fence, 0)
		r.report(1, id, a.Fence, &logv1.AttemptReaped{})
		r.check()
	}
	end(1)
	end(0)
	r.must(member, &logv1.Prune{JobIds: []uint32{r.m.s.Element(first, 1).Id}}) // long before the others end
	end(2)
	late := array(apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING, first)
	for _, c := range []struct{ id, element uint32 }{{corresponding, 1}, {corresponding, 2}, {late, 2}} {
		id := place(c.id, c.element)
		want := map[string]string{fmt.Sprintf("%d_%d", first, c.element): fmt.Sprintf(`{"element":%d}`, c.element)}
		if got := r.inputs(id); !maps.Equal(got, want) {
			t.Errorf("element %d of %d has %v, want %v", c.element, c.id, got, want)
		}
		r.check()
	}
	if got := r.inputs(whole); len(got) != 3 {
		t.Errorf("who waited for all has %v", got)
	}
}
