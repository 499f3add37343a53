package control

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestMaintenanceWithIgnoreJobsLeavesRunningJobsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(2)
		var jobs []uint32
		for _, recovers := range []bool{false, true} {
			long := spec(1)
			long.TimeLimitS, long.AutomaticRecovery = 10*3600, recovers
			jobs = append(jobs, r.submit(long))
			r.eventually(time.Second, "started", r.running(jobs[len(jobs)-1]))
		}
		at := time.Now().Add(5 * time.Minute)
		r.reserve(making(&apiv1.Reservation{
			Name: "fans", StartTime: stamp(at), EndTime: stamp(at.Add(time.Hour)), NodeList: "ALL", Maintenance: true, IgnoreJobs: true,
		}))
		time.Sleep(10 * time.Minute)
		for _, id := range jobs {
			if a := r.log.View().Attempt(id, 1); a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING || fsm.NoticeOf(a) != nil {
				t.Errorf("job %d was not left alone: %v", id, a)
			}
		}
	})
}
