package mirror

import (
	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

// noticesPerStart is the shortest attempt that is worth a start, in notices: one to load and train, and one to save. Apply
// asks for only one, so it refuses no placement that took a while to commit.
const noticesPerStart = 2

// setLeeway says which bounds in time may cut a job's next attempt short.
func setLeeway(v *fsm.View, j *apiv1.Job, job *sched.Job) {
	leeway := fsm.LeewayOf(v, j)
	if leeway == (fsm.Leeway{}) {
		return
	}
	job.Leeway = sched.Leeway{
		LeastS: noticesPerStart * leeway.NoticeS, Maintenance: leeway.CrossesMaintenance, OwnEnd: leeway.MayBeCapped, Others: leeway.MayBeCapped,
	}
	// A job without a limit gets a minimum in order to fit its reservation. A limit that was lowered to a gap would end the run.
	hasOwnLimit := j.Spec.TimeLimitS != 0 && j.Spec.TimeLimitS != fsm.Unlimited
	if j.Spec.Reservation != "" && !hasOwnLimit {
		job.TimeMinS = 0
	}
}
