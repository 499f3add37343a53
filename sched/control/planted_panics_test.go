//go:build planted

// These tests need the overlay of e2e/controllers/chaos/planted, whose panics the names and numbers below set off: run `make test-planted`.

package control

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

// fatalLimitS is the time limit on which a pass of the planner panics.
const fatalLimitS = 4242

func panicsIn(part string) *apiv1.JobSpec {
	s := spec(1)
	if s.Name = "panic-in-" + part; part == "pass" {
		s.TimeLimitS = fatalLimitS
	}
	return s
}

func withPlantedPanics(t *testing.T, nodes int, test func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.expectsPanics = true
		r.tidy(nodes)
		test(t, r)
	})
}

func (r *rig) isSetAside(id uint32) func() bool {
	return func() bool { return mirror.IsSetAside(r.job(id)) && r.job(id).Status.Sentence == setAsideMessage }
}

func (r *rig) release(id uint32) {
	r.must(&logv1.Command{Op: &logv1.Command_UpdateJobs{UpdateJobs: &logv1.UpdateJobs{
		Request: &apiv1.UpdateJobRequest{JobIds: []uint32{id}, Change: &apiv1.UpdateJobRequest_Hold{}}}}})
}

func TestTheJobThatCausesAPanicIsHeldAndOthersRunUnderEveryLeader(t *testing.T) {
	for _, part := range []string{"mirror", "pass", "barrier"} {
		withPlantedPanics(t, 4, func(t *testing.T, r *rig) {
			before, bad, after := r.submit(spec(1)), r.submit(panicsIn(part)), r.submit(spec(1))
			r.eventually(time.Second, part+": the others run", func() bool { return r.running(before)() && r.running(after)() })
			r.eventually(10*time.Second, part+": the job is held", r.isSetAside(bad))
			why := r.ask(&peerv1.AskPlanRequest{Question: &peerv1.AskPlanRequest_Explain{Explain: &apiv1.ExplainJobRequest{JobId: bad}}}).GetExplain()
			if !strings.Contains(why.Sentence, "bug in Muster") {
				t.Errorf("%s: why: %v", part, why)
			}

			r.depose()
			r.control.panics.byPart = map[string]panicTimes{}
			r.lead()
			r.eventually(time.Second, part+": the next leader places jobs", r.running(r.submit(spec(2))))
			time.Sleep(time.Minute)
			if r.hasAlarmWith("panic") || !r.hasAlarmWith(fmt.Sprintf("job %d.", bad), "scontrol release") || !r.isSetAside(bad)() {
				t.Errorf("%s: under the next leader the job is %v, and the alarms are %q", part, r.job(bad).Status, r.control.Status().Alarms)
			}

			r.must(&logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{bad}}}})
			r.eventually(2*time.Second, part+": cancelling ends the alarm", func() bool { return !r.hasAlarmWith("job ") })
		})
	}
}

func TestAReleasedJobIsHeldAgainUntilTheCauseIsGone(t *testing.T) {
	withPlantedPanics(t, 1, func(t *testing.T, r *rig) {
		bad := r.submit(panicsIn("pass"))
		r.eventually(3*time.Second, "it is held", r.isSetAside(bad))
		r.release(bad)
		r.eventually(3*time.Second, "it is held again", r.isSetAside(bad))
		r.must(&logv1.Command{Op: &logv1.Command_UpdateJobs{UpdateJobs: &logv1.UpdateJobs{
			Request: &apiv1.UpdateJobRequest{JobIds: []uint32{bad}, Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: 60}}}}})
		r.release(bad)
		r.eventually(time.Second, "it runs", r.running(bad))
		r.eventually(2*time.Second, "the alarm ends", func() bool { return !r.hasAlarmWith("job ") })
	})
}

func TestAllJobsOfABadSweepAreHeldAndNoOther(t *testing.T) {
	withPlantedPanics(t, 1, func(t *testing.T, r *rig) {
		r.depose()
		isBad := map[uint32]bool{}
		for i := range 90 {
			if i%3 == 0 {
				r.submit(spec(1))
			} else {
				isBad[r.submit(panicsIn("pass"))] = true
			}
		}
		r.lead()
		time.Sleep(5 * time.Second)
		for job := range r.log.View().ActiveJobs() {
			if r.isSetAside(job.Id)() != isBad[job.Id] {
				t.Errorf("job %d is %v", job.Id, job.Status)
			}
		}
		if !r.running(1)() || !r.hasAlarmWith("50 more") {
			t.Errorf("job 1 is %v, and the alarms are %q", r.job(1).Status, r.control.Status().Alarms)
		}
	})
}

func TestARunningJobThatCausesAPanicKeepsRunningAndKeepsItsNode(t *testing.T) {
	withPlantedPanics(t, 2, func(t *testing.T, r *rig) {
		bad := r.submit(panicsIn("claim"))
		r.eventually(time.Second, "it runs", r.running(bad))
		next, waits := r.submit(spec(1)), r.submit(spec(1))
		time.Sleep(time.Minute)
		if !r.running(bad)() || !r.running(next)() || r.job(waits).Status.Reason != apiv1.WaitReason_WAIT_REASON_RESOURCES {
			t.Errorf("the jobs are %s; the last one: %v", r.standing(3), r.job(waits).Status)
		}
		if !r.hasAlarmWith("job 1.") || len(r.log.refused) > 0 {
			t.Errorf("alarms: %q; refused: %v", r.control.Status().Alarms, r.log.refused)
		}
	})
}

func TestNoJobIsHeldForAPanicThatEveryJobMeets(t *testing.T) {
	withPlantedPanics(t, 1, func(t *testing.T, r *rig) {
		configure := func(partition string) {
			r.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: &apiv1.Configuration{ClusterName: "test",
				Partitions: []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}, {Name: partition, Nodes: "ALL"}}}}}})
		}
		configure("panic-for-all")
		id := r.submit(spec(1))
		time.Sleep(time.Minute)
		if r.job(id).Status.Held != 0 || r.hasAlarmWith("job ") || !r.hasAlarmWith("plan (", "undo the last change") {
			t.Errorf("the job is %v, and the alarms are %q", r.job(id).Status, r.control.Status().Alarms)
		}
		configure("other")
		r.eventually(11*time.Second, "it runs once the change is undone", r.running(id))
	})
}

func TestAPanicOnOneTimeLimitSparesNoOtherAllocation(t *testing.T) {
	withPlantedPanics(t, 2, func(t *testing.T, r *rig) {
		for _, s := range []*apiv1.JobSpec{panicsIn("limits"), spec(1)} {
			s.Kind, s.ScriptBlob, s.TimeLimitS = apiv1.JobKind_JOB_KIND_ALLOCATION, "", 60
			r.submit(s)
		}
		time.Sleep(70 * time.Second)
		if r.job(2).Status.State != apiv1.JobState_JOB_STATE_TIMEOUT || !r.hasAlarmWith("limits (") {
			t.Errorf("the other job is %v, and the alarms are %q", r.job(2).Status, r.control.Status().Alarms)
		}
	})
}

func TestAPanicInAQuestionOrACheckFailsOnlyThatRequest(t *testing.T) {
	withPlantedPanics(t, 2, func(t *testing.T, r *rig) {
		alice := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Name: "alice"}
		try := func(s *apiv1.JobSpec) *peerv1.AskPlanRequest {
			return &peerv1.AskPlanRequest{Principal: alice, Question: &peerv1.AskPlanRequest_Try{Try: &apiv1.TryJobRequest{Spec: s}}}
		}
		if _, err := r.control.AskPlan(t.Context(), try(panicsIn("pass"))); err == nil || !strings.Contains(err.Error(), "bug in Muster") {
			t.Errorf("the question: %v", err)
		}
		if answer := r.ask(try(spec(1))).GetTry(); answer.NumNodes != 1 {
			t.Errorf("the next question: %v", answer)
		}
		wrecksTheCache := spec(1)
		wrecksTheCache.Resources.Ntasks = 4242
		if refusal := r.control.CheckFit(r.log.View(), wrecksTheCache, alice); refusal.GetReason() != "INTERNAL" {
			t.Errorf("the check: %v", refusal)
		}
		if refusal := r.control.CheckFit(r.log.View(), spec(2), alice); refusal != nil {
			t.Errorf("the next check: %v", refusal)
		}
		if !r.hasAlarmWith("questions (", "submission check (") {
			t.Errorf("alarms: %q", r.control.Status().Alarms)
		}
	})
}

func TestAStandbyThatPanicsHandsOverNoBrokenView(t *testing.T) {
	withPlantedPanics(t, 2, func(t *testing.T, r *rig) {
		r.depose()
		r.control.standby.fromJobs = 1
		ctx, cancel := context.WithCancel(t.Context())
		var following sync.WaitGroup
		defer following.Wait()
		defer cancel()
		following.Go(func() { r.control.Standby(ctx) })
		r.submit(spec(1))
		time.Sleep(time.Second)
		bad, after := r.submit(panicsIn("mirror")), r.submit(spec(1))
		time.Sleep(2 * time.Second)
		if r.standbyJobs() != 0 || !r.hasAlarmWith("standby (") {
			t.Errorf("the standby has %d jobs, and the alarms are %q", r.standbyJobs(), r.control.Status().Alarms)
		}
		r.lead()
		r.eventually(5*time.Second, "the others run", func() bool { return r.running(1)() && r.running(after)() && r.isSetAside(bad)() })
	})
}

func TestANodeWhoseSyncCausesAPanicCostsNoOtherItsLease(t *testing.T) {
	withPlantedPanics(t, 9, func(t *testing.T, r *rig) {
		if _, err := r.join("n10", "panic-in-sync", "x"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		r.eventually(5*time.Second, "a job runs on the others", r.running(r.submit(spec(9))))
		time.Sleep(5 * time.Minute)
		if !r.running(1)() || !r.hasAlarmWith("liveness (") || len(r.control.Silent()) > 1 {
			t.Errorf("the job is %v, %v are silent, and the alarms are %q", r.job(1).Status, r.control.Silent(), r.control.Status().Alarms)
		}
	})
}
