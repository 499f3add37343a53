package fsm

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/nodes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// nodeRig is a cluster of n1 to n3, each with 8 CPUs, 4 GPUs and a reboot program.
type nodeRig struct{ *rig }

func rebootableSpec(name string) *apiv1.NodeSpec {
	spec := nodeSpec(name, 8, 4)
	spec.CanReboot = new(true)
	return spec
}

func newNodeRig(t *testing.T) nodeRig {
	r := nodeRig{newRig(t)}
	r.bootAt(level.Max)
	for _, name := range []string{"n1", "n2", "n3"} {
		r.must(agentOf(name), joinOf(rebootableSpec(name), "boot-1"))
	}
	t.Cleanup(r.checkSnapshot)
	return r
}

// checkSnapshot checks the invariants, and that a restored replica has the same digest and the same nodes.
func (r nodeRig) checkSnapshot() {
	r.t.Helper()
	v := r.check()
	restored := New()
	if err := restored.Restore(bytes.NewReader(snapshotOf(r.t, v))); err != nil {
		r.t.Fatal(err)
	}
	w := restored.Publish()
	if err := CheckInvariants(w); err != nil {
		r.t.Fatal(err)
	}
	sameNodes := w.NodeCount() == v.NodeCount() && w.PartitionSize("alone") == v.PartitionSize("alone") &&
		slices.Equal(slices.Collect(w.PartitionNodes("main").All()), slices.Collect(v.PartitionNodes("main").All()))
	if restored.Digest() != r.m.Digest() || !sameNodes {
		r.t.Error("the restored state differs")
	}
}

func joinOf(spec *apiv1.NodeSpec, boot string) *logv1.JoinNode {
	return &logv1.JoinNode{Spec: spec, Instance: instance(boot, "1"), TakesOver: true}
}

func (r nodeRig) n1() *apiv1.Node { return r.m.s.Node(1) }

// occupy starts a job on n1, and returns the function that ends it and the one that confirms its cleanup.
func (r nodeRig) occupy() (end, clean func()) {
	job := r.submit(alice, batchSpec())
	fence := r.start(job, r.placement(0b1, 0b1111, 1))
	end = func() { r.report(1, job, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 0, 0)}) }
	return end, func() { r.report(1, job, fence, &logv1.AttemptReaped{}) }
}

func (r nodeRig) wantRefusal(result *logv1.Result, reason string, texts ...string) {
	r.t.Helper()
	refusal := result.Refusal
	if len(result.Refusals) == 1 {
		refusal = result.Refusals[0]
	}
	if refusal.GetReason() != reason {
		r.t.Fatalf("got %v, want the refusal %s", result, reason)
	}
	for _, text := range texts {
		if !strings.Contains(refusal.Sentence, text) {
			r.t.Errorf("%q lacks %q", refusal.Sentence, text)
		}
	}
}

// wantDrain checks that n1 is drained with a reason that contains the text; with "", that it is in service.
func (r nodeRig) wantDrain(text string) {
	r.t.Helper()
	n := r.n1()
	if text == "" && (n.Drain || n.Reason != "" || n.State != nodeUp) {
		r.t.Fatalf("n1 is not in service: %v", n)
	}
	if text != "" && (!n.Drain || !strings.Contains(n.Reason, text)) {
		r.t.Fatalf("n1: drain %t, reason %q; want a drain for %q", n.Drain, n.Reason, text)
	}
}

func removalOf(names ...string) *logv1.AdministerNodes {
	return &logv1.AdministerNodes{Request: &logv1.AdministerNodes_Remove{Remove: &apiv1.RemoveNodesRequest{Names: names}}}
}

func rebootOfN1(r *apiv1.RebootNodesRequest) *logv1.AdministerNodes {
	r.Names = []string{"n1"}
	return &logv1.AdministerNodes{Request: &logv1.AdministerNodes_Reboot{Reboot: r}}
}

func cancelOfN1() *logv1.AdministerNodes {
	return &logv1.AdministerNodes{Request: &logv1.AdministerNodes_CancelReboot{CancelReboot: &apiv1.CancelRebootRequest{Names: []string{"n1"}}}}
}

func acceptanceOfN1() *logv1.AdministerNodes {
	return &logv1.AdministerNodes{Request: &logv1.AdministerNodes_AcceptHardware{AcceptHardware: &apiv1.AcceptHardwareRequest{Names: []string{"n1"}}}}
}

func drainOfN1(reason string) *logv1.UpdateNodes {
	return &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{Names: []string{"n1"}, Reason: reason, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}}}
}

func resumeOfN1() *logv1.UpdateNodes {
	return &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{Names: []string{"n1"}, Change: &apiv1.UpdateNodesRequest_Resume{Resume: true}}}
}

func TestARemovedNodeCountsNowhere(t *testing.T) {
	r := newNodeRig(t)
	r.must(root, removalOf("n1", "n1"))
	r.must(root, &logv1.Configure{Configuration: testConfiguration()})
	v := r.check()
	if v.NodeCount() != 2 || v.NodeByName("n1") != nil || len(slices.Collect(v.Nodes())) != 2 || v.PartitionNodes("main").Has(1) {
		t.Error("n1 is still listed")
	}
	if size, classes := v.PartitionSize("alone"), v.PartitionClasses("alone"); size != 1 || classes[0].Nodes != 1 {
		t.Errorf("the partition n[1-2] has %d nodes, in the classes %v", size, classes)
	}
	if v.Node(1).Spec.Name != "n1" {
		t.Error("finished jobs cannot name the node")
	}
	r.wantRefusal(r.do(agentOf("n1"), joinOf(rebootableSpec("n1"), "boot-1")), "HOST_REMOVED")
	r.wantRefusal(r.do(agentOf("n1"), joinOf(rebootableSpec("n1"), "boot-2")), "HOST_REMOVED")
	r.wantRefusal(r.do(root, removalOf("n1")), "NODE_UNKNOWN")

	spec := batchSpec()
	spec.Resources = &apiv1.ResourceRequest{Exclude: []string{"n1"}}
	r.submit(alice, spec)
}

func TestAControllersNodeIsRemovedWhenDownAndCanReturn(t *testing.T) {
	r := newNodeRig(t)
	r.must(member, &logv1.AnnounceMember{Member: &apiv1.Member{Id: "a", Name: "n1", SupportedLevel: level.Max}})
	r.wantRefusal(r.do(root, removalOf("n1")), "HOST_IS_CONTROLLER")
	r.must(member, &logv1.LoseNode{Node: 1, Epoch: 1, Sentence: "silent"})
	r.must(root, removalOf("n1"))
	r.checkSnapshot()

	epoch := r.n1().Epoch
	result := r.must(agentOf("n1"), joinOf(nodeSpec("n1", 2, 0), "boot-1"))
	if result.NodeNumber != 1 || result.NodeEpoch <= epoch || r.m.s.NodeCount() != 3 || r.m.s.PartitionSize("alone") != 2 {
		t.Errorf("the name joined again as %v", result)
	}
	r.wantDrain("")
}

func TestANodeIsNotRemovedUntilItsWorkIsConfirmedGone(t *testing.T) {
	r := newNodeRig(t)
	r.occupy()
	r.wantRefusal(r.do(alice, removalOf("n2")), "PERMISSION_DENIED")
	r.wantRefusal(r.do(root, removalOf("n1", "n2")), "NODE_BUSY", "job 1", "muster nodes drain n1")
	if r.m.s.NodeByName("n2") != nil {
		t.Error("the idle node was not removed")
	}
	change := &apiv1.UpdateNodesRequest{Names: []string{"n1"}, Reason: "dead", Change: &apiv1.UpdateNodesRequest_Down{Down: true}}
	r.must(root, &logv1.UpdateNodes{Request: change})
	r.wantRefusal(r.do(root, removalOf("n1")), "NODE_BUSY", "job 1", "muster nodes fenced n1")
	change.Change = &apiv1.UpdateNodesRequest_Fenced{Fenced: true}
	r.must(root, &logv1.UpdateNodes{Request: change})
	r.must(root, removalOf("n1"))
}

func TestNodeAdministrationNeedsItsLevel(t *testing.T) {
	r := nodeRig{newRig(t)}
	r.bootAt(level.NodeAdministration - 1)
	r.must(agentOf("n1"), joinOf(nodeSpec("n1", 8, 4), "boot-1"))
	r.wantRefusal(r.do(root, removalOf("n1")), "LEVEL_TOO_LOW")
	r.must(agentOf("n1"), joinOf(nodeSpec("n1", 2, 0), "boot-2"))
	r.wantDrain("")
}

func TestANodeWithLessHardwareIsDrainedUntilItIsBack(t *testing.T) {
	full := func() *apiv1.NodeSpec {
		spec := rebootableSpec("n1")
		spec.Gres = []*apiv1.Gres{{Name: "ib", Count: 2}}
		return spec
	}
	for reason, change := range map[string]func(*apiv1.NodeSpec){
		"had 8 CPUs, has 4":                         func(s *apiv1.NodeSpec) { s.Cpus = 4 },
		"had 1000 MiB of memory, has 968":           func(s *apiv1.NodeSpec) { s.MemoryMb = 968 },
		"had gpu:h100:4, has gpu:h100:2":            func(s *apiv1.NodeSpec) { s.Gpus = s.Gpus[:2] },
		"had gpu:h100:4, has gpu:h100:3":            func(s *apiv1.NodeSpec) { s.Gpus[1].Type = "none" },
		"had gpu:h100:4, has gpu:a100:1,gpu:h100:3": func(s *apiv1.NodeSpec) { s.Gpus[0].Type = "a100" },
		"had ib:2, has none":                        func(s *apiv1.NodeSpec) { s.Gres = nil },
		"": func(s *apiv1.NodeSpec) { // The agent's memory reserve, more CPUs, and a type for devices that had none.
			s.MemoryMb, s.Cpus, s.Gres[0].Type = 980, 16, "mlx5"
		},
	} {
		for _, boot := range []string{"boot-1", "boot-2"} {
			t.Run(reason+" "+boot, func(t *testing.T) {
				r := newNodeRig(t)
				r.must(agentOf("n1"), joinOf(full(), "boot-1"))
				r.occupy()
				spec := full()
				change(spec)
				for range 2 { // Another restart does not make the smaller node the expected one.
					spec = proto.CloneOf(spec)
					spec.AgentVersion += "x"
					r.must(agentOf("n1"), joinOf(spec, boot))
					r.wantDrain(reason)
				}
				if reason == "" {
					return
				}
				r.checkSnapshot()
				r.wantRefusal(r.do(root, resumeOfN1()), "HARDWARE_MISSING", reason, "muster nodes accept n1")
				r.wantDrain(reason)
				r.must(agentOf("n1"), joinOf(full(), boot))
				r.wantDrain("")
			})
		}
	}
}

func TestAcceptedHardwareIsExpectedFromThenOn(t *testing.T) {
	r := newNodeRig(t)
	r.must(root, drainOfN1("swap a CPU"))
	r.must(agentOf("n1"), joinOf(nodeSpec("n1", 4, 4), "boot-2"))
	r.wantDrain("swap a CPU")
	r.wantRefusal(r.do(root, resumeOfN1()), "HARDWARE_MISSING")
	r.wantDrain("had 8 CPUs, has 4")
	r.must(root, acceptanceOfN1())
	r.must(agentOf("n1"), joinOf(nodeSpec("n1", 4, 4), "boot-3"))
	r.wantDrain("")
	r.must(agentOf("n1"), joinOf(nodeSpec("n1", 2, 4), "boot-4"))
	r.wantDrain("had 4 CPUs, has 2")
}

func TestAGPUThatTheDriverNoLongerListsIsMissingHardware(t *testing.T) {
	r := newNodeRig(t)
	report := func(conditions ...*apiv1.Condition) {
		r.must(agentOf("n1"), &logv1.ReportHealth{Node: 1, Epoch: r.n1().Epoch, Instance: r.n1().Instance, Conditions: conditions})
	}
	missing := &apiv1.Condition{Owner: "gpu", Code: "GPU_MISSING", Severity: conditionFailed, GpuMask: []uint64{0b1000}}
	report(missing)
	r.wantDrain("had gpu:h100:4, has gpu:h100:3")
	report()
	r.wantDrain("")

	report(missing)
	r.must(root, acceptanceOfN1())
	report() // The agent forgets the GPU, and joins without it a little later.
	r.must(agentOf("n1"), joinOf(nodeSpec("n1", 8, 3), "boot-1"))
	r.wantDrain("")
}

func (r nodeRig) wantReboot(state apiv1.RebootState) {
	r.t.Helper()
	if got := r.n1().Reboot.GetState(); got != state {
		r.t.Fatalf("the reboot of n1 is %v, want %v", got, state)
	}
}

const noReboot = apiv1.RebootState_REBOOT_STATE_UNSPECIFIED

func TestARebootIsIssuedOnlyWhenTheNodeIsIdle(t *testing.T) {
	for _, asap := range []bool{false, true} {
		r := newNodeRig(t)
		end, clean := r.occupy()
		r.must(root, rebootOfN1(&apiv1.RebootNodesRequest{Asap: asap}))
		if r.n1().Drain != asap {
			t.Errorf("asap %t: drain is %t", asap, r.n1().Drain)
		}
		end()
		r.must(member, &logv1.Tick{})
		r.wantReboot(rebootRequested)
		r.checkSnapshot()
		clean()
		r.wantReboot(rebootIssued)
		if n := r.n1(); n.State != nodeDown || n.LostOnSilence {
			t.Fatalf("a rebooting node must be down, and not for silence: %v", n)
		}
		r.checkSnapshot()
		r.wantRefusal(r.do(agentOf("n1"), joinOf(rebootableSpec("n1"), "boot-1")), "NODE_REBOOTING")
		r.wantRefusal(r.do(root, cancelOfN1()), "NODE_REBOOTING")
		r.wantRefusal(r.do(root, rebootOfN1(&apiv1.RebootNodesRequest{})), "NODE_REBOOTING")

		r.must(agentOf("n1"), joinOf(rebootableSpec("n1"), "boot-2"))
		r.wantReboot(noReboot)
		r.wantDrain("")
		if n := r.n1(); len(n.Faults) > 0 || n.Untested || len(r.m.s.HealthDrains()) > 0 {
			t.Errorf("the reboot was charged to the node: %v", n)
		}
	}
}

func TestNextStateDecidesWhatFollowsAReboot(t *testing.T) {
	const resume, down = apiv1.RebootNextState_REBOOT_NEXT_STATE_RESUME, apiv1.RebootNextState_REBOOT_NEXT_STATE_DOWN
	for name, test := range map[string]struct {
		next                     apiv1.RebootNextState
		drainBefore, drainAfter  bool
		comesBackWithHalfItsCPUs bool
		want                     string
	}{
		"an operator's drain stays":       {drainBefore: true, want: "fan"},
		"resume ends it":                  {next: resume, drainBefore: true},
		"but not a newer one":             {next: resume, drainAfter: true, want: "fan"},
		"nor one for hardware":            {next: resume, comesBackWithHalfItsCPUs: true, want: "had 8 CPUs"},
		"down":                            {next: down, want: "firmware : reboot complete"},
		"down keeps an operator's reason": {next: down, drainBefore: true, want: "fan"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newNodeRig(t)
			if test.drainBefore {
				r.must(root, drainOfN1("fan"))
			}
			r.must(root, rebootOfN1(&apiv1.RebootNodesRequest{Asap: true, NextState: test.next, Reason: "firmware"}))
			r.ms += 1000
			if test.drainAfter {
				r.must(root, drainOfN1("fan"))
			}
			spec := rebootableSpec("n1")
			if test.comesBackWithHalfItsCPUs {
				spec.Cpus /= 2
			}
			r.must(agentOf("n1"), joinOf(spec, "boot-2"))
			r.must(member, &logv1.Tick{})
			r.wantReboot(noReboot)
			r.wantDrain(test.want)
		})
	}
}

func TestCancelAndResumeWithdrawAWaitingReboot(t *testing.T) {
	for _, withdrawal := range []proto.Message{cancelOfN1(), resumeOfN1()} {
		r := newNodeRig(t)
		end, clean := r.occupy()
		r.must(root, rebootOfN1(&apiv1.RebootNodesRequest{Asap: true}))
		r.wantDrain("Reboot ASAP")
		r.must(root, withdrawal)
		end()
		clean()
		r.wantReboot(noReboot)
		r.wantDrain("")
		r.wantRefusal(r.do(root, cancelOfN1()), "NO_REBOOT_PENDING")
	}
}

func TestARebootThatGoesWrongIsReported(t *testing.T) {
	issue := func(t *testing.T) nodeRig {
		r := newNodeRig(t)
		r.must(root, rebootOfN1(&apiv1.RebootNodesRequest{}))
		return r
	}
	timeOut := func(r nodeRig) {
		r.ms += nodes.DefaultRebootTimeoutS*1000 - 1
		r.must(member, &logv1.Tick{})
		r.wantReboot(rebootIssued)
		r.ms++
		r.must(member, &logv1.Tick{})
		r.wantReboot(rebootTimedOut)
		if r.n1().Reason != "reboot timed out" {
			r.t.Errorf("the reason is %q", r.n1().Reason)
		}
	}
	t.Run("the node is late", func(t *testing.T) {
		r := issue(t)
		timeOut(r)
		r.must(agentOf("n1"), joinOf(rebootableSpec("n1"), "boot-2"))
		r.wantDrain("")
	})
	t.Run("the program does nothing", func(t *testing.T) {
		r := issue(t)
		timeOut(r)
		r.must(agentOf("n1"), joinOf(rebootableSpec("n1"), "boot-1"))
		r.wantDrain("reboot failed: the machine did not restart")
		r.wantReboot(noReboot)
	})
	t.Run("the program fails", func(t *testing.T) {
		r := issue(t)
		join := joinOf(rebootableSpec("n1"), "boot-1")
		join.RebootFailureMessage = "exit code 3"
		r.must(agentOf("n1"), join)
		r.wantDrain("reboot failed: exit code 3")
		r.must(root, resumeOfN1())
		r.wantDrain("")
	})
	t.Run("the agent is too old", func(t *testing.T) {
		r := issue(t)
		r.must(agentOf("n1"), joinOf(nodeSpec("n1", 8, 4), "boot-1"))
		r.wantDrain("too old")
		r.wantRefusal(r.do(root, rebootOfN1(&apiv1.RebootNodesRequest{})), "AGENT_TOO_OLD", "upgrade")
	})
}

func TestOnlyABootAfterTheRequestReplacesTheReboot(t *testing.T) {
	for bootedAfterMs, want := range map[int64]apiv1.RebootState{-1000: rebootIssued, 1000: noReboot} {
		r := newNodeRig(t)
		r.must(member, &logv1.LoseNode{Node: 1, Epoch: 1, Sentence: "silent"})
		r.must(root, rebootOfN1(&apiv1.RebootNodesRequest{}))
		r.wantReboot(rebootRequested)
		r.ms += bootedAfterMs
		spec := rebootableSpec("n1")
		spec.BootTime = r.stamp()
		r.ms += 5000
		r.must(agentOf("n1"), joinOf(spec, "boot-2"))
		r.wantReboot(want)
	}
}

func TestARebootWaitsUntilARestoreIsSettled(t *testing.T) {
	r := newNodeRig(t)
	rollback := &logv1.Rollback{Time: r.stamp(), Restore: &logv1.Restore{Incarnation: 2}}
	r.must(member, &logv1.Bootstrap{Configuration: testConfiguration(), Incarnation: 2, ClusterId: "cluster-1", Rollback: rollback})
	r.must(root, rebootOfN1(&apiv1.RebootNodesRequest{}))
	r.must(member, &logv1.Tick{})
	r.wantReboot(rebootRequested)
	r.must(member, &logv1.SettleRestore{Incarnation: 2, Step: &logv1.SettleRestore_Finish{Finish: &logv1.FinishRestore{}}})
	r.must(member, &logv1.Tick{})
	r.wantReboot(rebootIssued)
}
