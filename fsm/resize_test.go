package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// startLargeRun starts a batch job of an hour on whole nodes. It may have from one node to one more than it gets.
func (r *rig) startLargeRun(policy *apiv1.RecoveryPolicy, nodes ...uint32) (uint32, *apiv1.Fence) {
	r.t.Helper()
	spec := batchSpec()
	spec.Requeue, spec.AutomaticRecovery, spec.TimeLimitS = true, true, 3600
	spec.Resources, spec.Recovery = &apiv1.ResourceRequest{NodesMin: uint32(len(nodes))}, policy
	if policy.GetElastic() != nil {
		spec.Resources = &apiv1.ResourceRequest{NodesMin: 1, NodesMax: uint32(len(nodes)) + 1}
	}
	job := r.submit(alice, spec)
	return job, r.start(job, r.placement(0xff, 0xf, nodes...))
}

func elastic() *apiv1.RecoveryPolicy { return &apiv1.RecoveryPolicy{Elastic: &apiv1.Elasticity{}} }

func (r *rig) resizeTo(job uint32, size *apiv1.JobResize) (refusal string) {
	request := &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Resize{Resize: size}}
	for _, refused := range r.do(alice, &logv1.UpdateJobs{Request: request}).Refusals {
		return refused.Reason
	}
	return ""
}

// keptAfterNotice ends a job's first attempt when its notice is over, and returns the nodes that the job keeps.
func (r *rig) keptAfterNotice(job uint32) (nodes []uint32) {
	r.t.Helper()
	a := r.m.s.Attempt(job, 1)
	r.ms += int64(a.Notice.LeadS) * 1000
	r.must(member, makingWay(job, a.Fence, a.Notice.ForJob))
	r.reapEverywhere(job)
	for _, kept := range r.m.s.Attempt(job, 1).Kept {
		nodes = append(nodes, kept.Node)
	}
	slices.Sort(nodes)
	return nodes
}

func TestARunningJobShrinksOnlyToNodesOnWhichItCanGoOn(t *testing.T) {
	r := reservedRig(t, 4)
	job, fence := r.startLargeRun(nil, 1, 2, 3, 4)
	expectReasons(t, []string{
		r.resizeTo(job, &apiv1.JobResize{}), r.resizeTo(job, &apiv1.JobResize{Nodes: 5}),
		r.resizeTo(job, &apiv1.JobResize{NodeList: []string{"n2"}}), r.resizeTo(job, &apiv1.JobResize{NodeList: []string{"n1", "n9"}}),
		r.resizeTo(job, &apiv1.JobResize{Nodes: 3}), r.resizeTo(job, &apiv1.JobResize{NodeList: []string{"n1", "n3"}}),
	}, "RESIZE_INVALID", "RESIZE_INVALID", "RESIZE_INVALID", "RESIZE_INVALID", "", "")
	r.report(2, job, fence, &logv1.AttemptReaped{})
	v := r.check()
	if s := r.status(job); s.NodeList != "n[1,3]" || s.Attempt != 1 || len(v.Node(2).Owners) != 0 || len(v.Node(4).Owners) != 1 {
		t.Errorf("only the node that has confirmed cleanup must be free: %s", text(s))
	}
}

func TestAJobWithGroupsReleasesOnlyItsLastGroups(t *testing.T) {
	r := reservedRig(t, 6)
	job, _ := r.startLargeRun(&apiv1.RecoveryPolicy{GroupSize: 2}, 1, 2, 3, 4, 5, 6)
	expectReasons(t, []string{
		r.resizeTo(job, &apiv1.JobResize{Nodes: 5}), r.resizeTo(job, &apiv1.JobResize{NodeList: []string{"n1", "n2", "n5", "n6"}}),
		r.resizeTo(job, &apiv1.JobResize{Nodes: 4}),
	}, "RESIZE_INVALID", "RESIZE_INVALID", "")
}

func TestAnElasticJobGrowsOntoItsSparesAndGetsNoNewTime(t *testing.T) {
	r := reservedRig(t, 4)
	job, fence := r.startLargeRun(elastic(), 1, 2)
	change := func(release []uint32, add ...uint32) string {
		c := &logv1.ChangeSpares{JobId: job, Fence: fence, Release: release}
		if len(add) > 0 {
			c.Add = r.placement(0xff, 0xf, add...)
		}
		return reasonOf(r.do(member, c).Refusal)
	}
	if own, free, spare, released := change(nil, 2), change(nil, 3, 4), change(nil, 3), change([]uint32{4}); own == "" || free != "" || spare == "" || released != "" {
		t.Fatalf("adding its own node: %q; free ones: %q; a spare again: %q; releasing one: %q", own, free, spare, released)
	}
	r.ms += 480_000
	r.must(member, &logv1.NoticeAttempt{JobId: job, Fence: fence, Cause: causeResize, LeadS: 120, Sentence: "it grows"})
	if kept := r.keptAfterNotice(job); !slices.Equal(kept, []uint32{1, 2, 3}) {
		t.Fatalf("it keeps %v", kept)
	}
	r.start(job, r.placement(0xff, 0xf, 1, 2, 3))
	if limitS := r.check().Attempt(job, 2).TimeLimitS; limitS != 3000 {
		t.Errorf("after 600 s of an hour, the next attempt has %d s", limitS)
	}
}

func TestAnElasticJobRestartsWithoutTheNodesBeyondItsNewSize(t *testing.T) {
	r := reservedRig(t, 3)
	job, _ := r.startLargeRun(elastic(), 1, 2, 3)
	if refusal := r.resizeTo(job, &apiv1.JobResize{Nodes: 2, NodesMin: 2}); refusal != "" {
		t.Fatal(refusal)
	}
	if kept, request := r.keptAfterNotice(job), r.m.s.Job(job).Spec.Resources; !slices.Equal(kept, []uint32{1, 2}) || request.NodesMin != 2 || request.NodesMax != 2 {
		t.Errorf("it keeps %v, and asks for %s", kept, text(request))
	}
}

func TestAnElasticVictimGivesUpOnlyTheNodesThatAreNeeded(t *testing.T) {
	r := tiers(t, nil)
	job, fence := r.startLargeRun(elastic(), 1, 2, 3)
	notice := preempting(job, fence, r.urgent(), 10)
	notice.Leaving = []uint32{1, 2, 3}
	if refusal := reasonOf(r.do(member, notice).Refusal); refusal != "NOTICE_INVALID" {
		t.Errorf("giving up all nodes: %q", refusal)
	}
	notice.Leaving = []uint32{2}
	r.must(member, notice)
	if kept := r.keptAfterNotice(job); !slices.Equal(kept, []uint32{1, 3}) {
		t.Errorf("it keeps %v", kept)
	}
}

// largeRuns leaves records of level 9 in the state, on nodes of its own: witnesses, a growing job, a vacant slot and a share of a node.
func (r *rig) largeRuns() {
	var n []uint32
	for i := range 7 {
		n = append(n, r.join(fmt.Sprintf("g%d", i), 8, 4).NodeNumber)
	}
	witnesses := &apiv1.WitnessSet{Nodes: n[1:], Quorum: 2, ExtensionMs: 120_000}
	r.must(member, &logv1.AssignWitnesses{Changes: []*logv1.WitnessChange{{Node: n[0], Add: witnesses}}})

	job, fence := r.startLargeRun(elastic(), n[0], n[1])
	r.must(member, &logv1.ChangeSpares{JobId: job, Fence: fence, Add: r.placement(0xff, 0xf, n[2])})
	r.must(member, &logv1.NoticeAttempt{JobId: job, Fence: fence, Cause: causeResize, LeadS: 120, Sentence: "it grows"})

	job, fence = r.startLargeRun(&apiv1.RecoveryPolicy{GroupSize: 1}, n[3], n[4], n[5])
	r.must(member, &logv1.ObserveAttempt{JobId: job, Fence: fence, Stragglers: []*apiv1.Straggler{{Node: "g5", ExcessPercent: 20}}})
	groupRig{r, job, fence}.lose(n[4])

	half := r.reservation("half", 0, 5, "g6", "alice")
	half.Gpus = 2
	r.must(root, creating(half))
}

func TestARecordingHasLargeRuns(t *testing.T) {
	r := reservedRig(t, 1)
	r.largeRuns()
	v, restored := r.check(), New()
	if err := restored.Restore(bytes.NewReader(snapshotOf(t, v))); err != nil || restored.Digest() != v.Digest() {
		t.Errorf("the snapshot gives another state: %v", err)
	}
	if len(v.NodeByName("g0").WitnessSets) == 0 || len(v.Attempt(1, 1).Kept) != 1 || len(v.Attempt(2, 1).Membership.GetVacant()) != 1 {
		t.Errorf("a record is missing:\n%s\n%s", text(v.Attempt(1, 1)), text(v.Attempt(2, 1)))
	}
}
