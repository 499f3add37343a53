package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/reserve"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// putOn places a job on the CPUs and GPUs of two masks on node 1, and returns the reason of the refusal.
func (r *rig) putOn(job uint32, in string, cpus, gpus uint64) string {
	return reasonOf(r.do(member, &logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Placement: r.placement(cpus, gpus, 1), Partition: "main", Reservation: in}).Refusal)
}

func (r *rig) reconfigure(change func(*apiv1.Configuration)) {
	c := proto.CloneOf(r.check().Configuration())
	change(c)
	r.must(root, &logv1.Configure{Configuration: c})
}

func (r *rig) refusalOf(who *apiv1.Principal, spec *apiv1.JobSpec) string {
	return reasonOf(r.must(who, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}}).Submitted[0].Refusal)
}

func expectReasons(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("refusals %q, want %q", got, want)
	}
}

func TestApplyKeepsBothSidesToTheirPartOfANode(t *testing.T) {
	r := reservedRig(t, 1)
	half := r.reservation("half", 0, 5, "n1", "alice")
	half.Gpus = 2
	r.must(root, creating(half))
	own, other := r.submit(alice, timed(1, "half")), r.submit(bob, timed(1, ""))
	expectReasons(t, []string{
		r.putOn(other, "", 0x1f, 1), r.putOn(other, "", 1, 7), r.putOn(own, "half", 0x1f, 1), r.putOn(own, "half", 1, 7),
		r.putOn(other, "", 0x0f, 3), r.putOn(own, "half", 0xf0, 0xc),
	}, "NODE_RESERVED", "NODE_RESERVED", "NODE_RESERVED", "NODE_RESERVED", "", "")
	r.check()
}

func TestCoresAndGPUsAreDividedAmongNodes(t *testing.T) {
	for _, c := range []struct {
		asked *apiv1.Reservation
		want  string
	}{
		{&apiv1.Reservation{Cores: []uint32{10}}, "n[1-2] 5+0 5+0"},
		{&apiv1.Reservation{Cores: []uint32{2, 6}, NodeList: "n[2-3]"}, "n[2-3] 2+0 6+0"},
		{&apiv1.Reservation{Gpus: 3, NodeCount: 3}, "n[1-3] 2+1 2+1 2+1"},
		{&apiv1.Reservation{Gpus: 4, Cores: []uint32{2}}, "n1 2+4"},
		{&apiv1.Reservation{Gpus: 13}, "can give 12"},
		{&apiv1.Reservation{Cores: []uint32{9}, NodeList: "n1"}, "can give 8"},
		{&apiv1.Reservation{Cores: []uint32{1, 1, 1}, NodeList: "n[1-2]"}, "3 core counts are given for 2 nodes"},
		{&apiv1.Reservation{Gpus: 1, GpuType: "v100"}, "0 of 0 have some"},
		{&apiv1.Reservation{Gpus: 1, Lend: true}, "need whole nodes"},
	} {
		r := reservedRig(t, 3)
		asked := r.reservation("part", 1, 5, "", "alice")
		proto.Merge(asked, c.asked)
		create := creating(asked)
		var refusal *apiv1.ErrorDetail
		if create.Nodes, refusal = reservations.ChooseNodes(r.check(), asked); refusal == nil {
			refusal = r.do(root, create).Refusal
		}
		stored := reservations.BookOf(r.check()).Named("part")
		got := refusal.GetSentence() + stored.GetNodeList()
		for _, share := range stored.GetShares() {
			got += fmt.Sprintf(" %d+%d", share.Cpus, share.Gpus)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%v: %s, want %s", c.asked, got, c.want)
		}
	}
}

func TestPartialReservationsShareANodeUntilItIsFull(t *testing.T) {
	r := reservedRig(t, 1)
	var got []string
	for i, cores := range []uint32{5, 4, 3, 0} {
		x := r.reservation(fmt.Sprint("r", i), 1, 5, "n1", "alice")
		if cores > 0 {
			x.Cores = []uint32{cores}
		}
		got = append(got, reasonOf(r.do(root, creating(x)).Refusal))
	}
	expectReasons(t, got, "", "RESERVATION_IMPOSSIBLE", "", "RESERVATION_IMPOSSIBLE")
}

func TestApplyKeepsReservedLicensesFromOthers(t *testing.T) {
	r := reservedRig(t, 1)
	r.reconfigure(func(c *apiv1.Configuration) {
		c.Settings = &apiv1.Settings{Licenses: []*apiv1.License{{Name: "x", Count: 4}}}
	})
	reserveUnits := func(name, licenses string) string {
		x := r.reservation(name, 2, 6, "", "alice")
		x.Licenses, x.AnyNodes = []string{licenses}, true
		return reasonOf(r.do(root, creating(x)).Refusal)
	}
	twoUnitsFor := func(hours uint32) uint32 {
		spec := timed(hours, "")
		spec.Resources = &apiv1.ResourceRequest{Licenses: []*apiv1.LicenseRequest{{Name: "x", Count: 2}}}
		return r.submit(bob, spec)
	}
	expectReasons(t, []string{
		reserveUnits("a", "x:3"), reserveUnits("b", "x:2"), reserveUnits("b", "y"), r.putOn(twoUnitsFor(3), "", 1, 0), r.putOn(twoUnitsFor(1), "", 1, 0),
	}, "", "RESERVATION_IMPOSSIBLE", "LICENSE_INVALID", "QUOTA_REACHED", "")
}

func TestApplyKeepsExclusiveUsersApart(t *testing.T) {
	r := reservedRig(t, 1)
	exclusive := timed(1, "")
	exclusive.Resources = &apiv1.ResourceRequest{ExclusiveUser: true}
	expectReasons(t, []string{
		r.putOn(r.submit(alice, exclusive), "", 1, 0), r.putOn(r.submit(bob, timed(1, "")), "", 2, 0), r.putOn(r.submit(bob, exclusive), "", 2, 0),
		r.putOn(r.submit(alice, exclusive), "", 2, 0),
	}, "", "NODE_EXCLUSIVE", "NODE_EXCLUSIVE", "")
}

func TestApplyKeepsAPartitionToItsCPUsOfANode(t *testing.T) {
	r := reservedRig(t, 1)
	r.reconfigure(func(c *apiv1.Configuration) { c.Partitions[0].MaxCpusPerNode = 3 })
	first, second := r.submit(alice, timed(1, "")), r.submit(bob, timed(1, ""))
	expectReasons(t, []string{r.putOn(first, "", 3, 0), r.putOn(second, "", 0xc, 0), r.putOn(second, "", 4, 0)}, "", "CPUS_TAKEN", "")
}

func TestGroupsAdmitTheirRecordedMembers(t *testing.T) {
	r := reservedRig(t, 1)
	x := r.reservation("lab", 0, 5, "n1")
	x.Groups = []string{"vision"}
	r.must(root, creating(x))
	r.reconfigure(func(c *apiv1.Configuration) { c.Partitions[0].AllowGroups = []string{"staff"} })
	got := []string{r.refusalOf(alice, timed(1, "")), r.refusalOf(root, timed(1, ""))}
	got = append(got, reasonOf(r.do(alice, &logv1.UserGroups{User: "alice", Groups: []string{"staff"}}).Refusal))
	for _, groups := range [][]string{{"staff"}, {"staff", "vision"}} {
		r.must(member, &logv1.UserGroups{User: "alice", Groups: groups})
		got = append(got, r.refusalOf(alice, timed(1, "lab")))
	}
	expectReasons(t, got, "GROUP_INVALID", "", "PERMISSION_DENIED", "RESERVATION_FOREIGN", "")
}

func TestUsageOfAReservationIsUsedLentOrIdle(t *testing.T) {
	r := reservedRig(t, 2)
	x := r.reservation("run", 1, 31, "n[1-2]", "alice") // It spans a midnight.
	x.Lend = true
	r.must(root, creating(x))
	r.ms += 2 * hourMs
	own, borrower := r.submit(alice, timed(9, "run")), r.submit(bob, timed(9, ""))
	onFirst := r.placement(0xff, 0xf, 1)
	r.must(member, &logv1.Place{JobId: own, Attempt: 1, PlacementNumber: 1, Placement: onFirst, Partition: "main", Reservation: "run"})
	r.must(member, &logv1.StartAttempt{JobId: own, Fence: r.m.s.Attempt(own, 1).Fence, Prepared: prepared(onFirst)})
	r.start(borrower, r.placement(1, 3, 2))
	gpuHours := func() string {
		u := reservations.Usage(r.check(), reserve.Span{End: reserve.Ever}, r.ms/1000)[0]
		round := func(t *apiv1.DeviceTime) uint64 { return (t.GpuS + 60) / 3600 }
		return fmt.Sprintf("%d reserved, %d used, %d lent", round(u.Reserved), round(u.Used), round(u.Lent))
	}
	for _, step := range []struct {
		hours  int64
		cancel uint32
		want   string
	}{
		{1, 0, "16 reserved, 4 used, 2 lent"}, {1, borrower, "24 reserved, 8 used, 4 lent"}, {3, own, "48 reserved, 20 used, 4 lent"},
		{48, 0, "240 reserved, 20 used, 4 lent"},
	} {
		r.ms += step.hours * hourMs
		if step.cancel != 0 {
			r.must(root, &logv1.CancelJobs{JobIds: []uint32{step.cancel}})
		}
		uncharged := gpuHours()
		r.must(member, &logv1.Tick{Charge: true})
		if charged := gpuHours(); charged != step.want || uncharged != step.want {
			t.Errorf("%s before the charge and %s after it, want %s", uncharged, charged, step.want)
		}
	}
	if reservations.BookOf(r.check()).Len() != 0 {
		t.Error("the reservation is still there")
	}
}

func TestAnOperatorsFeaturesOutliveTheAgent(t *testing.T) {
	r := reservedRig(t, 1)
	set := func(names ...string) {
		change := &apiv1.UpdateNodesRequest_Features{Features: &apiv1.NodeFeatures{Names: names}}
		r.must(root, &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{Names: []string{"n1"}, Change: change}})
	}
	reported := r.check().Node(1).Spec.Features
	set("burnin")
	r.join("n1", 8, 4)
	if got := r.check().Node(1).Spec.Features; !slices.Equal(got, []string{"burnin"}) {
		t.Errorf("after a join: %q", got)
	}
	set()
	if n := r.check().Node(1); !slices.Equal(n.Spec.Features, reported) || n.AgentFeatures != nil {
		t.Errorf("after clearing: %v", n)
	}
}
