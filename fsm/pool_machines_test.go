package fsm

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func newPodRig(t *testing.T) poolRig {
	return newPoolRig(t, func(p *apiv1.NodePool) {
		p.MaxReplacementsPerHour = new(uint32(100))
		p.Provider = &apiv1.NodePool_Kubernetes{Kubernetes: &apiv1.KubernetesProvider{PodTemplate: "p"}}
	})
}

func (r poolRig) locate(number uint32, machine string, isClosed bool) {
	r.t.Helper()
	location := &logv1.PodLocation{Request: r.node(number).Power.Request, Machine: machine, IsClosed: isClosed, Message: "cordoned"}
	locate := &logv1.LocatePods{Locations: []*logv1.PodLocation{location}}
	r.must(member, &logv1.ChangePower{Nodes: []uint32{number}, Step: &logv1.ChangePower_Locate{Locate: locate}})
}

func (r poolRig) bringUpOn(number uint32, machine string) {
	r.t.Helper()
	r.request(causeJob, number)
	r.locate(number, machine, false)
	r.joinAll(number)
}

func resumeOfMachine(name string) *logv1.ChangePower {
	return &logv1.ChangePower{Step: &logv1.ChangePower_ResumeMachines{ResumeMachines: &logv1.ResumeMachines{Names: []string{name}}}}
}

func (r poolRig) wantMachines(drained, doubted string) {
	r.t.Helper()
	v := r.check()
	got := fmt.Sprint(slices.Sorted(maps.Keys(pools.DrainedMachines(v))), pools.DoubtedMachines(v, nil))
	if want := fmt.Sprintf("[%s] [%s]", drained, doubted); got != want {
		r.t.Fatalf("the drained and the doubted machines are %s, want %s", got, want)
	}
}

// loseWithJob loses the node of a new job, and releases it.
func (r poolRig) loseWithJob(number uint32, cause apiv1.PowerCause) {
	r.t.Helper()
	r.ms += 2 * sameFailureS * 1000
	r.start(r.submit(alice, batchSpec()), r.placement(0b1, 0b1111, number))
	r.lose(number)
	r.must(member, releaseOf(cause, number))
	if !r.node(number).Power.WasLost {
		r.t.Fatalf("the node is %v", r.node(number))
	}
	r.must(member, r.finishOf(true, number))
}

func TestADrainStaysWithTheMachineAndFreesTheName(t *testing.T) {
	r := newPodRig(t)
	r.bringUpOn(1, "m1")
	r.must(root, r.drainOf("p1"))
	r.wantMachines("m1", "")
	r.takeDown(causeIdle, 1)
	r.bringUpOn(1, "m2")
	r.resumeNode("p1")
	r.wantMachines("m1", "")
	if n := r.node(1); n.Drain || n.Power.WasLost {
		t.Errorf("on another machine the node is %v", n)
	}
	r.wantRefusal(r.do(alice, resumeOfMachine("m1")), "PERMISSION_DENIED")
	r.wantRefusal(r.do(root, resumeOfMachine("m2")), "MACHINE_NOT_DRAINED", "muster pools")
	r.must(root, resumeOfMachine("m1"))
	r.wantMachines("", "")
	if subjects := r.lastAudit().Subjects; !slices.Equal(subjects, []string{"machine/m1"}) {
		t.Errorf("the audit record is about %q", subjects)
	}
}

func TestEitherResumeEndsTheDrainOfAMachineThatStillHasItsPod(t *testing.T) {
	r := newPodRig(t)
	r.bringUpOn(1, "m1")
	for _, resume := range []func(){func() { r.resumeNode("p1") }, func() { r.must(root, resumeOfMachine("m1")) }} {
		r.must(root, r.drainOf("p1"))
		resume()
		r.wantMachines("", "")
		if r.node(1).Drain {
			t.Fatalf("the node is %v", r.node(1))
		}
	}
}

func TestADrainOfAPoweredDownNameDrainsNoMachine(t *testing.T) {
	r := newPodRig(t)
	r.must(root, r.drainOf("p1"))
	r.ms += 1000
	r.request(causeOperator, 1)
	r.locate(1, "m1", false)
	r.takeDown(causeOperator, 1)
	r.wantMachines("", "")
	r.wantRefusal(r.do(member, requestOf(causeJob, 1)), "NODE_DRAINED")
}

func TestAFailedCheckDrainsTheMachineOnlyIfItLastsUntilTheRelease(t *testing.T) {
	r := newPodRig(t)
	r.bringUpOn(1, "m1")
	r.reportChecks(1, deadLink())
	r.wantMachines("", "m1")
	r.reportChecks(1)
	r.takeDown(causeIdle, 1)
	r.wantMachines("", "")

	r.bringUpOn(1, "m1")
	r.reportChecks(1, deadLink())
	r.takeDown(causeReplacement, 1)
	r.wantMachines("m1", "")
}

func TestFailuresAreCountedByMachineWhateverThePodsName(t *testing.T) {
	r := newPodRig(t)
	for number := uint32(1); number <= 2; number++ {
		r.bringUpOn(number, "m1")
		r.loseWithJob(number, causeReplacement)
		r.wantMachines("", "m1")
	}
	r.bringUpOn(1, "m2")
	if faults := r.node(1).Faults; len(faults) > 0 {
		t.Errorf("on another machine the name has the failures %v", faults)
	}
	r.bringUpOn(3, "m1")
	r.loseWithJob(3, causeEvicted) // The pod has ended by itself, so this is not the third failure.
	r.wantMachines("", "m1")
	r.bringUpOn(3, "m1")
	r.loseWithJob(3, causeReplacement)
	r.wantMachines("m1", "m1")
}

func TestAJobThatKillsItsPodsChargesNoMachine(t *testing.T) {
	r := newPodRig(t)
	for range 5 {
		r.bringUpOn(1, "m1")
		r.loseWithJob(1, causeEvicted)
	}
	r.wantMachines("", "")
}

func TestTheDeathOfAMachineWithSeveralPodsIsOneFailure(t *testing.T) {
	r := newPodRig(t)
	for number := uint32(1); number <= 3; number++ {
		r.bringUpOn(number, "m1")
		r.start(r.submit(alice, batchSpec()), r.placement(0b1, 0b1111, number))
		r.lose(number)
	}
	r.must(member, releaseOf(causeReplacement, 1, 2, 3))
	r.must(member, r.finishOf(true, 1, 2, 3))
	r.bringUpOn(1, "m1")
	if faults := r.node(1).Faults; len(faults) != 1 {
		t.Errorf("the machine has the failures %v", faults)
	}
}

func TestAPodLeavesAClosedMachineAfterItsJobs(t *testing.T) {
	r := newPodRig(t)
	r.bringUpOn(1, "m1")
	r.bringUpOn(2, "m1")
	end, clean := r.occupy()
	r.locate(1, "m1", true)
	r.locate(2, "m1", true)
	r.wantPower("US")
	r.wantDrain("cordoned")
	r.locate(1, "m1", false)
	if n := r.node(1); n.Drain || n.Power.ReleaseWhenIdle {
		t.Fatalf("after the cordon the node is %v", n)
	}
	r.locate(1, "m1", true)
	end()
	clean()
	r.must(member, r.finishOf(true, 1, 2))
	r.wantMachines("", "")
	r.bringUpOn(1, "m2")
}

func TestASuspicionFollowsTheMachine(t *testing.T) {
	for next, isConfirmed := range map[string]bool{"m3": true, "m1": false} {
		r := newPodRig(t)
		r.bringUpOn(1, "m1")
		r.bringUpOn(2, "m2")
		spec := batchSpec()
		spec.Resources, spec.Recovery = &apiv1.ResourceRequest{NodesMin: 2}, &apiv1.RecoveryPolicy{AutoResume: new(true)}
		job := &remedyRig{repairRig: repairRig{r.rig}, job: r.submit(alice, spec), size: 2}
		job.failStarts(2)
		if doubted := pools.DoubtedMachines(r.check(), r.m.s.Job(job.job)); !slices.Equal(doubted, []string{"m1"}) {
			t.Fatalf("the job's new pods avoid %v", doubted)
		}
		r.wantMachines("", "") // Other jobs' pods do not.

		r.takeDown(causeIdle, 1)
		r.bringUpOn(1, "m4")
		r.bringUpOn(3, next)
		avoided := pools.NodesOfSuspect(r.check(), r.m.s.Job(job.job).Status.AvoidedNodes[0])
		if (len(avoided) == 0) != isConfirmed || slices.Contains(avoided, r.node(1)) {
			t.Errorf("with p3 on %s the job avoids %v", next, avoided)
		}
		job.launch() // on p2 and p3
		job.trainTo(100)
		doubted := ""
		if isConfirmed {
			doubted = "m1"
		}
		r.wantMachines("", doubted)
	}
}

func TestMachineRecordsAreBoundedAndKeepDrainsLongest(t *testing.T) {
	r := newPodRig(t)
	r.bringUpOn(1, "drained")
	r.must(root, r.drainOf("p1"))
	r.takeDown(causeIdle, 1)
	for i := range maxMachineRecords + 5 {
		r.m.blame.ChangeMachine(fmt.Sprint("m", i), func(record *logv1.MachineRecord) { record.LaunchFailures = 1 })
	}
	r.wantMachines("drained", "")
	if count := len(slices.Collect(r.m.s.Entries(state.EntryMachine))); count != maxMachineRecords {
		t.Errorf("there are %d records", count)
	}
}
