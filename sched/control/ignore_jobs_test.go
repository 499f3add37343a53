package control

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestMaintenanceWithIgnoreJobsLeavesRunningJobsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(3)
		start := func(resumes bool) uint32 {
			long := spec(1)
			long.TimeLimitS = 10 * 3600
			if resumes {
				long.AutomaticRecovery, long.Recovery = true, &apiv1.RecoveryPolicy{AutoResume: new(true)}
				long.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/scratch"}}
			}
			id := r.submit(long)
			r.eventually(time.Minute, "started", r.running(id))
			return id
		}
		jobs := []uint32{start(false), start(true)}
		at := time.Now().Add(15 * time.Minute)
		r.reserve(making(&apiv1.Reservation{
			Name: "fans", StartTime: stamp(at), EndTime: stamp(at.Add(time.Hour)), NodeList: "ALL", Maintenance: true, IgnoreJobs: true,
		}))
		time.Sleep(time.Second)
		later := start(true)
		r.eventually(15*time.Minute, "the later job gets its notice", func() bool {
			return records.NoticeOf(r.log.View().Attempt(later, 1)).GetCause() == apiv1.NoticeCause_NOTICE_CAUSE_MAINTENANCE
		})
		time.Sleep(time.Until(at) + time.Minute)
		for _, id := range jobs {
			if a := r.log.View().Attempt(id, 1); a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING || records.NoticeOf(a) != nil {
				t.Errorf("job %d was not left alone: %v", id, a)
			}
		}
	})
}
