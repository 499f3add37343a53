package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobmail"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// mailRig has node n1 and a mail program.
func mailRig(t *testing.T) *rig {
	r := newRig(t)
	r.boot()
	r.join("n1", 4, 0)
	configuration := testConfiguration()
	configuration.Settings = &apiv1.Settings{MailProgram: "/usr/bin/mail"}
	r.must(root, &logv1.Configure{Configuration: configuration})
	return r
}

func mailSpec(types string) *apiv1.JobSpec {
	spec := batchSpec()
	spec.Requeue = true
	spec.MailTypes, _ = jobmail.ParseTypes(types)
	return spec
}

// expectMail compares the waiting messages with the wanted ones, reports them as sent, and returns the last.
func (r *rig) expectMail(want ...string) (last *logv1.Mail) {
	r.t.Helper()
	var got, keys []string
	for entry := range r.check().Entries(state.EntryMail) {
		last = entry.GetMail()
		about := fmt.Sprint(last.Job.Id)
		if last.Array != nil {
			about = "array"
		}
		got, keys = append(got, jobmail.FormatTypes([]apiv1.MailType{last.Type})+" "+about), append(keys, entry.Key)
	}
	if !slices.Equal(got, want) {
		r.t.Errorf("mail:\n got %q\nwant %q", got, want)
	}
	r.must(member, &logv1.ReportMail{Sent: keys})
	r.must(member, &logv1.ReportMail{Sent: keys})
	if left := r.check().MailQueue().GetBacklogs(); len(left) > 0 {
		r.t.Errorf("%v is still counted", left)
	}
	return last
}

func (r *rig) expectNoMailRecords() {
	r.t.Helper()
	for _, kind := range []state.EntryKind{state.EntryMail, state.EntryArrayMail, state.EntryMailTimer} {
		for entry := range r.check().Entries(kind) {
			r.t.Errorf("%s is left", entry.Key)
		}
	}
}

func TestEachEventOfAJobIsMailedOnce(t *testing.T) {
	r := mailRig(t)
	job := r.submit(alice, mailSpec("ALL"))
	dependent := mailSpec("ALL")
	dependent.Dependencies = []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: job}}
	r.submit(alice, dependent)
	fence := r.start(job, r.placement(1, 0, 1))
	r.must(root, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}})
	r.report(1, job, fence, &logv1.AttemptReaped{})
	r.expectMail("BEGIN 1", "REQUEUE 1")

	r.ms += 3_600_000
	r.finish(job, r.start(job, r.placement(1, 0, 1)), 3)
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{2}})
	r.expectMail("BEGIN 1", "FAIL 1", "INVALID_DEPEND 2", "END 2")
	r.expectNoMailRecords()
}

func TestAJobsEndIsOneMessageOfATypeThatItWants(t *testing.T) {
	for _, c := range []struct {
		types string
		code  uint32
		want  []string
	}{{"END", 3, []string{"END 1"}}, {"END,FAIL", 0, []string{"END 1"}}, {"FAIL", 0, nil}, {"NONE", 3, nil}} {
		r := mailRig(t)
		job := r.submit(alice, mailSpec(c.types))
		r.finish(job, r.start(job, r.placement(1, 0, 1)), c.code)
		r.expectMail(c.want...)
	}
}

func TestMailAboutTheTimeLimitComesOnceForEachPart(t *testing.T) {
	r := mailRig(t)
	spec := mailSpec("TIME_LIMIT,TIME_LIMIT_50,TIME_LIMIT_80,TIME_LIMIT_90")
	spec.TimeLimitS = 100
	job := r.submit(alice, spec)
	fence := r.start(job, r.placement(1, 0, 1))
	for _, timer := range []*logv1.MailTimer{{Attempt: 1, Percent: 50}, {Attempt: 1, Percent: 50}, {Attempt: 2, Percent: 90}} {
		timer.JobId = job
		r.must(member, &logv1.ReportMail{Elapsed: []*logv1.MailTimer{timer}})
	}
	r.expectMail("TIME_LIMIT_50 1")
	r.ms += 100_000
	r.must(member, &logv1.EndAttempt{JobId: job, Fence: fence, Failure: apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT, Sentence: "time is up"})
	r.report(1, job, fence, &logv1.AttemptReaped{})
	if last := r.expectMail("TIME_LIMIT_80 1", "TIME_LIMIT_90 1", "TIME_LIMIT 1"); last.GetRunTimeS() != 100 {
		t.Errorf("the job ran for %d s", last.GetRunTimeS())
	}
	r.expectNoMailRecords()
}

func TestAnArrayIsMailedAsAWholeUnlessItAsksForTasks(t *testing.T) {
	for types, want := range map[string][]string{
		"BEGIN,END,FAIL":       {"BEGIN array", "FAIL array"},
		"END,FAIL,ARRAY_TASKS": {"FAIL 2", "END 3", "END 1"},
	} {
		r := mailRig(t)
		spec := mailSpec(types)
		spec.Array = "0-2"
		array := r.submit(alice, spec)
		for index, code := range []uint32{7, 0} {
			element, p := r.m.s.NextJobID(), r.placement(1, 0, 1)
			r.must(member, &logv1.Place{JobId: array, ArrayIndex: new(uint32(index)), Attempt: 1, PlacementNumber: 1, Placement: p, Partition: "main"})
			fence := r.m.s.Attempt(element, 1).Fence
			r.must(member, &logv1.StartAttempt{JobId: element, Fence: fence, Prepared: prepared(p)})
			r.finish(element, fence, code)
		}
		r.must(alice, &logv1.CancelJobs{JobIds: []uint32{array}})
		if summary := r.expectMail(want...).GetArray(); summary != nil && (summary.MaxExitCode != 7 || summary.MinExitCode != 0 || len(summary.States) != 3) {
			t.Errorf("the summary is %v", summary)
		}
		r.expectNoMailRecords()
	}
}

func TestOneUsersMailCannotFillTheQueue(t *testing.T) {
	r := mailRig(t)
	mail := func(who *apiv1.Principal, jobs int) {
		var ids []uint32
		for range jobs {
			ids = append(ids, r.submit(who, mailSpec("END")))
		}
		r.must(who, &logv1.CancelJobs{JobIds: ids})
	}
	mail(alice, notify.MaxUserMail+5)
	mail(root, 1)
	v := r.check()
	if queue := v.MailQueue(); queue.Dropped != 5 || v.OldestMail(root.Uid) == nil {
		t.Errorf("the queue is %v", queue)
	}
}

func TestAJobRunsWithAWarningIfItsMailCannotBeSent(t *testing.T) {
	withoutProgram := newRig(t)
	withoutProgram.boot()
	for warning, r := range map[string]*rig{"no mail_program": withoutProgram, "--mail-user": mailRig(t)} {
		spec := mailSpec("END")
		spec.MailUser = "-Sexpandaddr |id"
		refusal, warnings := admission.ValidateSpec(r.check(), spec, alice)
		if refusal != nil || len(warnings) != 1 || !strings.Contains(warnings[0], warning) {
			t.Errorf("got %v and %q, want a warning about %s", refusal, warnings, warning)
		}
		r.must(alice, &logv1.CancelJobs{JobIds: []uint32{r.submit(alice, spec)}})
		r.expectMail()
	}
}

func TestOnlyTheLeaderReportsMail(t *testing.T) {
	if mailRig(t).do(root, &logv1.ReportMail{}).Refusal == nil {
		t.Error("a user's report is accepted")
	}
}
