package fsm

import (
	"bytes"
	"fmt"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func arraySpec(list string, throttle uint32) *apiv1.JobSpec {
	s := batchSpec()
	s.Array, s.ArrayThrottle = list, throttle
	return s
}

// after makes a batch job that depends on others, as people write it.
func after(t testing.TB, text string) *apiv1.JobSpec {
	s := batchSpec()
	all, anyOf, err := dependency.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range all {
		s.Dependencies = append(s.Dependencies, c.Message())
	}
	s.AnyDependency = anyOf
	return s
}

func (r *rig) placeElement(record, index, node uint32, cpu uint) *logv1.Result {
	r.t.Helper()
	job := r.m.s.Job(record)
	return r.do(member, &logv1.Place{JobId: record, Attempt: job.Status.Attempt + 1, PlacementNumber: 1, Placement: r.placement(1<<cpu, 0, node), Partition: "main", ArrayIndex: &index})
}

// run runs a job to its end on a node and a CPU.
func (r *rig) run(job uint32, code uint32) {
	r.t.Helper()
	fence := r.start(job, r.placement(1, 0, 1))
	r.finish(job, fence, code)
}

func (r *rig) finish(job uint32, fence *apiv1.Fence, code uint32) {
	r.t.Helper()
	r.report(1, job, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, code, 0)})
	r.report(1, job, fence, &logv1.AttemptReaped{})
}

// runElement runs an element to its end.
func (r *rig) runElement(array, index, code uint32) {
	r.t.Helper()
	if refusal := r.placeElement(r.m.s.Element(array, index).Id, index, 1, 0).Refusal; refusal != nil {
		r.t.Fatal(refusal)
	}
	job := r.m.s.Element(array, index).Id
	fence := r.m.s.Attempt(job, r.m.s.Job(job).Status.Attempt).Fence
	r.must(member, &logv1.StartAttempt{JobId: job, Fence: fence, Prepared: prepared(r.placement(1, 0, 1))})
	r.finish(job, fence, code)
}

func TestAnArrayIsOneRecordUntilAnElementDiffers(t *testing.T) {
	r := twoNodes(t)
	array := r.submit(alice, arraySpec("0-9", 2))
	for i, want := range []string{"", "", "ARRAY_LIMIT"} {
		if got := r.placeElement(array, uint32(i), 1, uint(i)).Refusal.GetReason(); got != want {
			t.Fatalf("element %d was placed: %q", i, got)
		}
	}
	v := r.check()
	if got := v.Job(array).Status.ArrayIndexes; got != "2-9" || v.JobCount() != 3 {
		t.Errorf("%s wait in %d records", got, v.JobCount())
	}
	if got := r.placeElement(array, 1, 2, 0).Refusal.GetReason(); got != "ELEMENT_STALE" {
		t.Errorf("an element that has nodes was placed again: %q", got)
	}
	one := v.Element(array, 1)
	if one.Status.ArrayJobId != array || one.Status.ArrayIndexes != "1" || one.Status.State != jobConfiguring {
		t.Errorf("element 1 is %s", text(one))
	}
	r.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{array}, Change: &apiv1.UpdateJobRequest_ArrayThrottle{ArrayThrottle: 0}}})
	for i := uint32(2); i < 9; i++ {
		if refusal := r.placeElement(array, i, 2, uint(i-2)).Refusal; refusal != nil {
			t.Fatal(refusal)
		}
	}
	// The last one keeps the record.
	if refusal := r.placeElement(array, 9, 1, 7).Refusal; refusal != nil {
		t.Fatal(refusal)
	}
	if v := r.check(); v.JobCount() != 10 || v.Element(array, 9).Id != array {
		t.Errorf("%d records; the last element is job %d", v.JobCount(), v.Element(array, 9).Id)
	}
}

func TestElementsAreHeldAndCancelledByThemselves(t *testing.T) {
	r := twoNodes(t)
	array := r.submit(alice, arraySpec("0-99", 0))
	some := func(list string) []*apiv1.ArrayElements { return []*apiv1.ArrayElements{{JobId: array, Indexes: list}} }
	r.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{Elements: some("10-19"), Change: &apiv1.UpdateJobRequest_Hold{Hold: true}}})
	r.must(alice, &logv1.CancelJobs{Elements: some("0-98:2")})
	v := r.check()
	for index, want := range map[uint32]string{0: "CANCELLED 0", 10: "CANCELLED 0", 11: "PENDING 1", 21: "PENDING 0"} {
		s := v.Element(array, index).Status
		if got := fmt.Sprintf("%s %d", shortEnum(s.State.String()), s.Held); got != want {
			t.Errorf("element %d is %s, want %s", index, got, want)
		}
	}
	if v.JobCount() != 4 {
		t.Errorf("there are %d records", v.JobCount())
	}
	if got := r.do(bob, &logv1.CancelJobs{Elements: some("1")}); len(got.Refusals) != 1 || got.Refusals[0].Reason != "PERMISSION_DENIED" {
		t.Errorf("bob was answered %v", got)
	}
	if got := r.do(alice, &logv1.CancelJobs{Elements: some("0")}); len(got.Refusals) != 1 || got.Refusals[0].Reason != "JOB_ENDED" {
		t.Errorf("an element that has ended: %v", got)
	}
	if got := r.do(alice, &logv1.CancelJobs{Elements: some("100")}); len(got.Refusals) != 1 || got.Refusals[0].Reason != "JOB_UNKNOWN" {
		t.Errorf("an element that is none: %v", got)
	}
	if v := r.check(); v.JobCount() != 4 {
		t.Errorf("refused commands left %d records", v.JobCount())
	}
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{array}})
	if use := r.check().ArrayUse(array); use.Active != 0 {
		t.Errorf("the whole array was cancelled: %+v", use)
	}
}

func TestDependenciesAreFulfilledInTheEntryInWhichTheOtherJobEnds(t *testing.T) {
	for _, c := range []struct {
		text string // %d is a job that ends with the code
		code uint32
		want string // what is left
	}{
		{"afterok:%d", 0, ""}, {"afterok:%d", 1, "afterok:1(failed)"}, {"afternotok:%d", 1, ""}, {"afternotok:%d", 0, "afternotok:1(failed)"},
		{"afterany:%d", 0, ""}, {"afterany:%d", 1, ""}, {"after:%d", 0, ""}, {"aftercorr:%d", 0, ""}, {"afterok:%d,afterany:2", 0, "afterany:2(unfulfilled)"},
		{"afterok:%d?afterany:2", 0, ""}, {"afterok:%d?afterany:2", 1, "afterok:1(failed)?afterany:2(unfulfilled)"},
		{"afterok:%d,afterany:2", 1, "afterok:1(failed),afterany:2(unfulfilled)"}, {"afterany:99999", 1, ""},
	} {
		r := twoNodes(t)
		first, other := r.submit(alice, batchSpec()), r.submit(alice, batchSpec())
		text := c.text
		if c.text != "afterany:99999" {
			text = fmt.Sprintf(c.text, first)
		}
		waits := r.submit(bob, after(t, text))
		kills := after(t, text)
		kills.KillOnInvalidDependency = true
		killed := r.submit(bob, kills)
		next := r.submit(bob, after(t, fmt.Sprintf("afterany:%d", killed)))
		if s := r.status(waits); c.text != "afterany:99999" && (s.Reason != reasonDepends || r.do(member, &logv1.Place{JobId: waits, Attempt: 1, PlacementNumber: 1,
			Placement: r.placement(1, 0, 1), Partition: "main"}).Refusal.GetReason() != "JOB_DEPENDS") {
			t.Errorf("%s: it waits because of %s", c.text, s.Reason)
		}
		r.run(first, c.code)
		r.check()
		s := r.status(waits)
		if s.Dependency != c.want {
			t.Errorf("%s after exit code %d: %q is left, want %q", c.text, c.code, s.Dependency, c.want)
		}
		never := s.Reason == reasonNever
		if k := r.status(killed); (k.State == jobCancelled) != never {
			t.Errorf("%s after exit code %d: the reason is %s, and the other job is %s", c.text, c.code, s.Reason, k.State)
		}
		if released := r.status(next).Dependency == ""; released != never {
			t.Errorf("%s after exit code %d: who waited for a cancelled job: %t", c.text, c.code, released)
		}
		_ = other
	}
}

func TestAJobThatRunsAgainHasNotEnded(t *testing.T) {
	r := twoNodes(t)
	spec := batchSpec()
	spec.Requeue = true
	first := r.submit(alice, spec)
	next := r.submit(alice, after(t, fmt.Sprintf("afterany:%d", first)))
	fence := r.start(first, r.placement(1, 0, 1))
	r.must(member, &logv1.EndAttempt{JobId: first, Fence: fence, Failure: classPreemption, Sentence: "makes way"})
	r.report(1, first, fence, &logv1.AttemptReaped{})
	if s := r.status(first); s.State != jobPending {
		t.Fatalf("it is %s", s.State)
	}
	if got := r.status(next).Dependency; got == "" {
		t.Error("the next job may start though the first one runs again")
	}
	r.run(first, 0)
	if got := r.status(next).Dependency; got != "" {
		t.Errorf("%s is left", got)
	}
}

func TestCorrespondingElementsFollowOneAnother(t *testing.T) {
	r := twoNodes(t)
	first := r.submit(alice, arraySpec("0-5", 0))
	r.runElement(first, 0, 0)
	r.runElement(first, 1, 1)
	spec := after(t, fmt.Sprintf("aftercorr:%d", first))
	spec.Array = "0-6"
	next := r.submit(alice, spec)
	r.runElement(first, 3, 0)
	r.runElement(first, 4, 1)
	r.must(alice, &logv1.CancelJobs{Elements: []*apiv1.ArrayElements{{JobId: first, Indexes: "2"}}})
	v := r.check()
	for index, want := range []string{"", "failed", "failed", "", "failed", "unfulfilled", "failed"} {
		if want != "" {
			want = fmt.Sprintf("aftercorr:%d(%s)", first, want)
		}
		if got := v.Element(next, uint32(index)).Status.Dependency; got != want {
			t.Errorf("element %d waits for %q, want %q", index, got, want)
		}
	}
}

func TestSingletonsRunOneAfterTheOther(t *testing.T) {
	r := twoNodes(t)
	var jobs []uint32
	for range 4 {
		jobs = append(jobs, r.submit(alice, after(t, "singleton")))
	}
	other := r.submit(bob, after(t, "singleton"))
	for i := range jobs {
		for k, job := range append(jobs[i:len(jobs):len(jobs)], other) {
			if may := r.status(job).Dependency == ""; may != (k == 0 || job == other) {
				t.Errorf("when %d have ended job %d may start: %t", i, job, may)
			}
		}
		r.run(jobs[i], 0)
		r.check()
	}
}

func TestAfterWithATimeIsABeginTime(t *testing.T) {
	r := twoNodes(t)
	first := r.submit(alice, batchSpec())
	next := r.submit(alice, after(t, fmt.Sprintf("after:%d+5", first)))
	r.start(first, r.placement(1, 0, 1))
	job := r.check().Job(next)
	if job.Status.Dependency != "" || job.Status.Reason != apiv1.WaitReason_WAIT_REASON_BEGIN_TIME || job.Spec.BeginTime.Seconds != r.ms/1000+300 {
		t.Errorf("it is %s, begins %s", text(job.Status), text(job.Spec.BeginTime))
	}
}

// A chain, however long, is cancelled to its end when its first job fails, also by a controller that starts from a snapshot meanwhile.
func TestALongChainEndsOverSeveralEntries(t *testing.T) {
	r := twoNodes(t)
	first := r.submit(alice, batchSpec())
	last := first
	for range 10_000 {
		spec := after(t, fmt.Sprintf("afterok:%d", last))
		spec.KillOnInvalidDependency = true
		last = r.submit(alice, spec)
	}
	r.run(first, 1)
	if s := r.status(last); s.State != jobPending {
		t.Errorf("after one entry the last one is %s", text(s))
	}
	if err := r.m.Restore(bytes.NewReader(snapshotOf(t, r.check()))); err != nil {
		t.Fatal(err)
	}
	for r.m.s.FirstDependencyReview() != nil {
		r.must(member, &logv1.ResolveDependencies{})
	}
	if s := r.status(last); s.State != jobCancelled {
		t.Errorf("the last one is %s", text(s))
	}
	r.check()
}

func TestJobsDoNotWaitForOneAnother(t *testing.T) {
	r := twoNodes(t)
	first := r.submit(alice, batchSpec())
	next := r.submit(alice, after(t, fmt.Sprintf("afterok:%d", first)))
	change := func(job uint32, text string) *logv1.Result {
		return r.do(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Dependency{
			Dependency: &apiv1.DependencyChange{Dependencies: after(t, text).Dependencies}}}})
	}
	if got := change(first, fmt.Sprintf("afterok:%d", next)); len(got.Refusals) != 1 || got.Refusals[0].Reason != "DEPENDENCY_CIRCULAR" {
		t.Errorf("a circle was answered %v", got)
	}
	if got := change(next, ""); len(got.Refusals) != 0 || r.status(next).Dependency != "" || r.status(next).Reason != 0 {
		t.Errorf("without dependencies it is %s (%v)", text(r.status(next)), got)
	}
}

func TestDeadlines(t *testing.T) {
	r := twoNodes(t)
	spec := batchSpec()
	spec.TimeLimitS, spec.Deadline = 600, &timestamppb.Timestamp{Seconds: r.ms/1000 + 900}
	job, other := r.submit(alice, spec), r.submit(alice, spec)
	miss := func() *logv1.Result {
		return r.do(member, &logv1.CancelJobs{JobIds: []uint32{job}, MissedDeadline: true})
	}
	if got := miss(); len(got.Refusals) != 1 || got.Refusals[0].Reason != "DEADLINE_AHEAD" {
		t.Errorf("in time it was answered %v", got)
	}
	r.ms += 300_000
	fence := r.start(other, r.placement(1, 0, 1)) // as late as possible
	r.ms += 1000
	if got := r.do(member, &logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Placement: r.placement(2, 0, 1), Partition: "main"}).Refusal.GetReason(); got != "DEADLINE_MISSED" {
		t.Errorf("too late it was placed: %q", got)
	}
	if got := miss(); len(got.Refusals) != 0 || r.status(job).State != jobDeadline {
		t.Errorf("too late it was answered %v", got)
	}
	if a := r.check().Attempt(other, 1); a.TimeLimitS != 600 {
		t.Errorf("the other one has %d s", a.TimeLimitS)
	}
	r.must(member, &logv1.EndAttempt{JobId: other, Fence: fence, Failure: apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT, Sentence: "time limit"})
	spec.Deadline = &timestamppb.Timestamp{Seconds: r.ms/1000 + 100}
	if got := r.do(alice, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}}).Submitted[0].Refusal.GetReason(); got != "DEADLINE_INVALID" {
		t.Errorf("a job that can't end in time was answered %q", got)
	}
	spec.Deadline, spec.BeginTime = &timestamppb.Timestamp{Seconds: r.ms/1000 + 3600}, &timestamppb.Timestamp{Seconds: r.ms/1000 + 3100}
	if got := r.do(alice, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}}).Submitted[0].Refusal.GetReason(); got != "DEADLINE_INVALID" {
		t.Errorf("a job that begins too late to end in time was answered %q", got)
	}
	spec.BeginTime = nil
	late := r.submit(alice, spec)
	for what, change := range map[string]*apiv1.UpdateJobRequest{
		"a longer limit": {JobIds: []uint32{late}, Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: 7200}},
		"a late begin":   {JobIds: []uint32{late}, Change: &apiv1.UpdateJobRequest_BeginTime{BeginTime: &timestamppb.Timestamp{Seconds: r.ms/1000 + 3500}}},
	} {
		if got := r.do(root, &logv1.UpdateJobs{Request: change}); len(got.Refusals) != 1 || got.Refusals[0].Reason != "DEADLINE_INVALID" {
			t.Errorf("%s was answered %v", what, got)
		}
	}
}

func TestTopPassesNobodyElse(t *testing.T) {
	r := twoNodes(t)
	a1, a2 := r.submit(alice, batchSpec()), r.submit(alice, batchSpec())
	b := r.submit(bob, batchSpec())
	a3, a4 := r.submit(alice, batchSpec()), r.submit(alice, batchSpec())
	r.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{a4, a2}, Change: &apiv1.UpdateJobRequest_Top{Top: true}}})
	var order []uint32
	for job := range r.check().PendingJobs() {
		order = append(order, job.Id)
	}
	if got, want := fmt.Sprint(order), fmt.Sprint([]uint32{b, a4, a2, a1, a3}); got != want {
		t.Errorf("they wait as %s, want %s", got, want)
	}
}

func TestElementsAreChangedByThemselves(t *testing.T) {
	r := twoNodes(t)
	array := r.submit(alice, arraySpec("0-9", 0))
	other := r.submit(alice, arraySpec("0-9", 0))
	some := []*apiv1.ArrayElements{{JobId: array, Indexes: "3-5"}}
	r.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{Elements: some, Change: &apiv1.UpdateJobRequest_Dependency{
		Dependency: &apiv1.DependencyChange{Dependencies: after(t, fmt.Sprintf("aftercorr:%d", other)).Dependencies}}}})
	r.runElement(other, 4, 0)
	v := r.check()
	for index, waits := range map[uint32]bool{0: false, 3: true, 4: false, 5: true, 6: false} {
		if got := v.Element(array, index).Status.Dependency; (got != "") != waits {
			t.Errorf("element %d waits for %q", index, got)
		}
	}
	r.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{Elements: []*apiv1.ArrayElements{{JobId: other, Indexes: "9"}}, Change: &apiv1.UpdateJobRequest_Top{Top: true}}})
	for job := range r.check().PendingJobs() {
		if job.Status.ArrayJobId != other || job.Status.ArrayIndexes != "9" {
			t.Errorf("first is %s", text(job.Status))
		}
		break
	}
}

func TestAJobThatWaitsCanAskForOtherNodes(t *testing.T) {
	r := rigWithNodes(t, lastEstimatingLevel, 3)
	job := r.submit(alice, batchSpec())
	ask := func(nodes uint32) []*apiv1.ErrorDetail {
		return r.do(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Resources{
			Resources: &apiv1.ResourceRequest{NodesMin: nodes}}}}).Refusals
	}
	if got := ask(4); len(got) != 1 || got[0].Reason != "NODES_TOO_MANY" {
		t.Errorf("four of three nodes: %v", got)
	}
	if got := ask(2); len(got) != 0 || r.check().Job(job).Spec.Resources.NodesMin != 2 {
		t.Errorf("two nodes: %v", got)
	}
	r.start(job, r.placement(1, 0, 1, 2))
	if got := ask(1); len(got) != 1 || got[0].Reason != "JOB_NOT_PENDING" {
		t.Errorf("a job that runs: %v", got)
	}
}

func TestAMillionElementsTakeTheRoomOfOneJob(t *testing.T) {
	room := func(list string, cancel string) (entry, snapshot int) {
		r := twoNodes(t)
		job := r.submit(alice, arraySpec(list, 0))
		entry = len(r.log[len(r.log)-1])
		if cancel != "" {
			r.must(alice, &logv1.CancelJobs{Elements: []*apiv1.ArrayElements{{JobId: job, Indexes: cancel}}})
		}
		return entry, len(snapshotOf(t, r.check()))
	}
	oneEntry, oneSnapshot := room("", "")
	entry, snapshot := room("0-999999", "")
	if entry > oneEntry+20 || snapshot > oneSnapshot+50 {
		t.Errorf("the entry has %d bytes and the snapshot %d; those of one job have %d and %d", entry, snapshot, oneEntry, oneSnapshot)
	}
	if _, gone := room("0-999999", "0-999998:2"); gone > snapshot+1000 {
		t.Errorf("without every second element the snapshot has %d bytes, with them %d", gone, snapshot)
	}
}

// A million elements cost what one job costs.
func BenchmarkSubmitAMillionElements(b *testing.B) {
	for _, list := range []string{"", "0-999999"} {
		b.Run("array="+list, func(b *testing.B) {
			r := newRig(b)
			r.boot()
			r.submit(alice, batchSpec())
			for b.Loop() {
				r.submit(alice, arraySpec(list, 0))
			}
		})
	}
}

// Elements leave a large array one by one.
func BenchmarkPlaceAnElementOfAMillion(b *testing.B) {
	r := newRig(b)
	r.boot()
	r.join("n1", 64, 0)
	array := r.submit(alice, arraySpec("0-999999", 0))
	index := uint32(0)
	for b.Loop() {
		if refusal := r.placeElement(array, index, 1, 0).Refusal; refusal != nil {
			b.Fatal(refusal)
		}
		job := r.m.s.Element(array, index).Id
		r.must(alice, &logv1.CancelJobs{Elements: []*apiv1.ArrayElements{{JobId: array, Indexes: fmt.Sprint(index)}}})
		r.report(1, job, r.m.s.Attempt(job, 1).Fence, &logv1.AttemptReaped{})
		index++
	}
}
