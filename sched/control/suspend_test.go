package control

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

func (r *rig) change(job uint32, request *apiv1.UpdateJobRequest) {
	request.JobIds = []uint32{job}
	r.must(&logv1.Command{Op: &logv1.Command_UpdateJobs{UpdateJobs: &logv1.UpdateJobs{Request: request}}})
}

// allCPUs asks for those of a node, and no GPU.
func allCPUs(seconds uint32, partitions ...string) *apiv1.JobSpec {
	s := limited(1, seconds)
	s.Partitions, s.Resources = partitions, &apiv1.ResourceRequest{NodesMin: 1, CpusPerTask: nodeSpec("n1").Cpus}
	return s
}

func (r *rig) tried(s *apiv1.JobSpec) *apiv1.TryJobResponse {
	return r.ask(&peerv1.AskPlanRequest{Question: &peerv1.AskPlanRequest_Try{Try: &apiv1.TryJobRequest{Spec: s}}}).GetTry()
}

func TestTheEndOfASuspendedJobMovesWithThatOfTheBorrower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.tidy(1)
		r.urgentTier()
		c := proto.CloneOf(r.log.View().Configuration())
		c.Settings.PreemptMode = apiv1.PreemptMode_PREEMPT_MODE_SUSPEND
		r.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
		r.eventually(time.Second, "the first runs", r.running(r.submit(allCPUs(3600))))
		if got := r.tried(allCPUs(600, "urgent")); got.Sentence != "job 1 will be preempted for it" || time.Until(got.Expected.StartTime.AsTime()) > 0 {
			t.Errorf("tried: %v", got)
		}
		by := r.submit(allCPUs(600, "urgent"))
		r.eventually(time.Second, "the second runs", r.running(by))
		var followed, fresh mirror.Mirror
		followed.Follow(r.log.View())
		r.change(by, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: 1800}})
		v := r.log.View()
		followed.Follow(v)
		if fresh.Follow(v); followed.View().Dump() != fresh.View().Dump() {
			t.Errorf("followed:\n%s\nfresh:\n%s", followed.View().Dump(), fresh.View().Dump())
		}
		next := allCPUs(60)
		if wait := time.Until(r.tried(next).Expected.StartTime.AsTime()); wait.Round(time.Minute) != 90*time.Minute {
			t.Errorf("the next begins in %v", wait)
		}
		next.Deadline = stamp(time.Now().Add(time.Hour))
		if got := r.tried(next); got.Expected.StartTime != nil || !strings.Contains(got.Sentence, "too late for its deadline") {
			t.Errorf("with a deadline: %v", got)
		}
	})
}

func TestASuspensionMovesNoDeadlineAndNoReservation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.tidy(2)
		due := allCPUs(60)
		due.Deadline = stamp(time.Now().Add(2 * time.Minute))
		at := time.Now().Add(10 * time.Minute)
		r.reserve(making(&apiv1.Reservation{Name: "course", StartTime: stamp(at), EndTime: stamp(at.Add(time.Hour)), NodeList: "ALL", Users: []string{"alice"}}))
		jobs := []uint32{r.submit(due), r.submit(allCPUs(60))}
		for _, id := range jobs {
			r.eventually(time.Second, "it runs", r.running(id))
			r.change(id, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Suspend{Suspend: true}})
		}
		r.eventually(125*time.Second, "the deadline ends one", func() bool { return r.job(jobs[0]).Status.State == apiv1.JobState_JOB_STATE_DEADLINE })
		if n := records.NoticeOf(r.log.View().Attempt(jobs[1], 1)); n != nil {
			t.Errorf("told long before: %v", n)
		}
		r.eventually(time.Until(at)+5*time.Second, "the other makes way", func() bool { return r.job(jobs[1]).Status.State == apiv1.JobState_JOB_STATE_PENDING })
		own := allCPUs(60)
		own.Reservation = "course"
		if got := r.tried(own); got.Expected.StartTime == nil || time.Until(got.Expected.StartTime.AsTime()) > 5*time.Second {
			t.Errorf("a job that is tried in the reservation: %v", got)
		}
	})
}
