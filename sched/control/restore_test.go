package control

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

const restoredIncarnation = 50_000

// restoredRig is a cluster of two nodes that was restored while its one job waited.
func restoredRig(t *testing.T) (r *rig, waiting uint32) {
	r = newRig(t, nil, Faults{})
	r.cluster(2)
	r.depose()
	waiting = r.submit(spec(1))
	time.Sleep(time.Second)
	old, now := r.log.View(), stamp(time.Now())
	restore := &logv1.Restore{Incarnation: restoredIncarnation, Time: now, StateRevision: old.Revision(), LastJobId: waiting, LastNodeNumber: 2}
	r.must(&logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{
		Incarnation: restoredIncarnation, JobIdsAbove: 1_000_000, Rollback: &logv1.Rollback{Time: now, Restore: restore},
	}}})
	r.lead()
	return r, waiting
}

func completeInventory() *logv1.Inventory {
	return &logv1.Inventory{Incarnation: restoredIncarnation, KnownSince: &apiv1.Revision{Incarnation: 1, Index: 1}, LastNodeNumber: 2}
}

func (r *rig) reportInventory(node uint32, inventory *logv1.Inventory) {
	r.t.Helper()
	if err := r.control.ReportInventory(r.t.Context(), &peerv1.ReportInventoryRequest{Node: node, Inventory: inventory}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) isSettled() bool { return records.OpenRestore(r.log.View()) == nil }

var lostFence = &apiv1.Fence{Incarnation: 1, Attempt: 1, Placement: 1}

func TestPlacementWaitsVisiblyForEveryNodeAlsoAcrossAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, job := restoredRig(t)
		defer r.end()
		r.reportInventory(1, completeInventory())
		time.Sleep(10 * time.Minute)
		status := r.job(job).Status
		if status.Reason != apiv1.WaitReason_WAIT_REASON_RESTORE || !r.hasAlarm("have reported: n2. ") || !r.hasAlarm("muster nodes fenced") {
			t.Fatalf("the job is %v, the alarms are %q", status, r.control.Status().Alarms)
		}
		r.depose()
		r.lead()
		r.reportInventory(2, completeInventory())
		time.Sleep(time.Minute)
		if r.isSettled() {
			t.Fatal("the new leader settled without the report of n1")
		}
		r.reportInventory(1, completeInventory())
		r.eventually(5*time.Second, "the job runs", r.running(job))
		if alarms := r.control.Status().Alarms; len(alarms) > 0 {
			t.Errorf("alarms are left: %q", alarms)
		}
	})
}

func TestAWaitingJobIsHeldUnlessTheReportsProveThatItNeverStarted(t *testing.T) {
	for name, c := range map[string]struct {
		second  func(r *rig, job uint32, inventory *logv1.Inventory) *logv1.Inventory
		hold    apiv1.RestoreHold
		message string
	}{
		"a node has run it": {func(_ *rig, job uint32, i *logv1.Inventory) *logv1.Inventory {
			i.Past = []*logv1.PastAttempt{{JobId: job, Fence: lostFence, ExitCode: new(uint32)}}
			return i
		}, apiv1.RestoreHold_RESTORE_HOLD_STARTED, "has run on node n2 and exited with code 0"},
		"a node runs a part that cannot be adopted": {func(_ *rig, job uint32, i *logv1.Inventory) *logv1.Inventory {
			i.Live = []*logv1.LiveAttempt{{Attempt: &logv1.PastAttempt{JobId: job, Fence: lostFence}}}
			return i
		}, apiv1.RestoreHold_RESTORE_HOLD_STARTED, "has run on node n2"},
		"a node's records are too short": {func(_ *rig, _ uint32, i *logv1.Inventory) *logv1.Inventory {
			i.KnownSince.Index = 1_000_000
			return i
		}, apiv1.RestoreHold_RESTORE_HOLD_UNKNOWN, "records of n2 do not reach back"},
		"a node was installed afresh": {func(_ *rig, _ uint32, i *logv1.Inventory) *logv1.Inventory {
			i.KnownSince.Incarnation, i.KnownSinceFirstJoin = restoredIncarnation, true
			return i
		}, apiv1.RestoreHold_RESTORE_HOLD_UNKNOWN, "records of n2 do not reach back"},
		"a node that joined later is missing": {func(_ *rig, _ uint32, i *logv1.Inventory) *logv1.Inventory {
			i.LastNodeNumber = 3
			return i
		}, apiv1.RestoreHold_RESTORE_HOLD_UNKNOWN, "joined after the restored state"},
		"a node is fenced": {func(r *rig, _ uint32, _ *logv1.Inventory) *logv1.Inventory {
			fence := &apiv1.UpdateNodesRequest{Names: []string{"n2"}, Change: &apiv1.UpdateNodesRequest_Fenced{Fenced: true}}
			r.must(&logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: fence}}})
			return nil
		}, apiv1.RestoreHold_RESTORE_HOLD_UNKNOWN, "n2 did not report"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, job := restoredRig(t)
				defer r.end()
				r.reportInventory(1, completeInventory())
				r.reportInventory(2, c.second(r, job, completeInventory()))
				r.eventually(time.Minute, "the restore is settled", r.isSettled)
				fresh := r.submit(spec(1))
				r.eventually(time.Minute, "a new job runs", r.running(fresh))
				status := r.job(job).Status
				if status.RestoreHold != c.hold || status.Attempt != 0 || !strings.Contains(status.Sentence, c.message) || !r.hasAlarm("muster cluster held") {
					t.Fatalf("the job is %v, the alarms are %q", status, r.control.Status().Alarms)
				}
			})
		})
	}
}

func TestAGangIsAdoptedInRankOrderOnceAllItsNodesHaveReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, job := restoredRig(t)
		defer r.end()
		partOf := func(index uint32) *logv1.Inventory {
			share := &apiv1.NodeGroup{CpuMask: []uint64{1 << index}, Tasks: 1}
			step := &apiv1.Step{
				Id: 4, State: apiv1.StepState_STEP_STATE_RUNNING, NodeList: "n[2,1]", NumTasks: 2, CreateTime: stamp(time.Now()),
				Spec: &apiv1.StepSpec{Args: []string{"train"}, WorkDir: "/"}, Placement: &apiv1.Placement{Groups: []*apiv1.NodeGroup{share}},
			}
			inventory := completeInventory()
			inventory.Live = []*logv1.LiveAttempt{{
				Attempt: &logv1.PastAttempt{JobId: job, Fence: lostFence}, Job: r.job(job), NodeList: "n[2,1]", NodeIndex: index, Share: share,
				StartTime: stamp(time.Now()), TimeLimitS: 60, Steps: []*apiv1.Step{step},
			}}
			return inventory
		}
		r.reportInventory(2, partOf(0))
		time.Sleep(time.Second)
		if r.job(job).Status.Attempt != 0 {
			t.Fatal("half a gang was adopted")
		}
		r.reportInventory(1, partOf(1))
		r.eventually(time.Second, "the restore is settled", r.isSettled)
		v := r.log.View()
		if status := v.Job(job).Status; status.State != apiv1.JobState_JOB_STATE_RUNNING || status.NodeList != "n[2,1]" || v.Step(job, 1, 4) == nil {
			t.Fatalf("the job is %v", status)
		}
		if err := fsm.CheckInvariants(v); err != nil {
			t.Fatal(err)
		}
	})
}

func TestAReplacedLeaderDoesNotOvertakeARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(1)
		seen := &logv1.Position{Revision: &apiv1.Revision{Incarnation: 2, Index: 1}, RestoredIncarnation: 2}
		if err := r.checkPosition(seen); err == nil || r.log.View().Incarnation() != 1 {
			t.Fatalf("incarnation %d: %v", r.log.View().Incarnation(), err)
		}
	})
}
