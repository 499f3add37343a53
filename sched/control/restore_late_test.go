package control

import (
	"testing"
	"time"

	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestUnknownMachinesAreSuspendedOnlyAfterAnAlarmAndItsDeadline(t *testing.T) {
	withTendedPool(t, &apiv1.NodePool{MaxNodes: 2}, func(r *tendedRig) {
		r.depose()
		now := stamp(time.Now())
		restore := &logv1.Restore{Incarnation: restoredIncarnation, Time: now, StateRevision: r.log.View().Revision(), LastNodeNumber: 2}
		r.must(&logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{
			Incarnation: restoredIncarnation, Rollback: &logv1.Rollback{Time: now, Restore: restore},
		}}})
		r.lead()
		time.Sleep(adoption.Wait - time.Minute)
		if power := r.node("p-1").Power.State; power != apiv1.PowerState_POWER_STATE_DOWN || !r.hasAlarm("machines for p-[1-2]") {
			t.Fatalf("before the deadline p-1 is %v, and the alarms are %q", power, r.control.Status().Alarms)
		}
		time.Sleep(2 * time.Minute)
		if power := r.node("p-1").Power.State; power != apiv1.PowerState_POWER_STATE_STOPPING || r.hasAlarm("machines for") {
			t.Fatalf("after the deadline p-1 is %v, and the alarms are %q", power, r.control.Status().Alarms)
		}
	})
}
