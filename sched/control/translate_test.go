package control

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

// What changes bring about equals a translation from scratch.
func TestTranslationByChangesEqualsOneFromScratch(t *testing.T) {
	for seed := range 30 {
		synctest.Test(t, func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(uint64(seed), 1))
			r := newRig(t, nil, Faults{})
			r.depose() // The test itself decides.
			m := &mirror.Mirror{}
			skipped := 0
			for step := range 150 {
				random(r, rnd)
				v := r.log.View()
				if rnd.IntN(3) == 0 {
					continue
				}
				if m.Follow(v) && step > 10 {
					skipped++
				}
				fresh := &mirror.Mirror{}
				fresh.Follow(v)
				if a, b := m.View().Dump(), fresh.View().Dump(); a != b {
					t.Fatalf("seed %d step %d: by changes\n%s\nfrom scratch\n%s", seed, step, a, b)
				}
			}
			if skipped > 1 {
				t.Errorf("rebuilt %d times", skipped)
			}
			r.end()
		})
	}
}

// random does something to the state; refusals are as good as anything.
func random(r *rig, rnd *rand.Rand) {
	v := r.log.View()
	do := func(who *apiv1.Principal, cmd *logv1.Command) {
		cmd.Principal = who
		if cmd.GetPlace() != nil || cmd.GetStartAttempt() != nil || cmd.GetEndAttempt() != nil || cmd.GetLoseNode() != nil || cmd.GetFenceNode() != nil ||
			cmd.GetSuspectNode() != nil {
			cmd.DecidedInTerm = r.log.term
		}
		if _, err := r.log.Propose(r.t.Context(), cmd); err != nil {
			r.t.Fatal(err)
		}
	}
	root := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: "root"}
	self := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: "c1"}
	name := fmt.Sprintf("n%d", 1+rnd.IntN(4))
	node := v.NodeByName(name)
	id := 1 + rnd.Uint32N(12)
	a := v.Attempt(id, v.Job(id).GetStatus().GetAttempt())
	switch rnd.IntN(17) {
	case 0, 1:
		do(&apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: name}, &logv1.Command{Op: &logv1.Command_JoinNode{JoinNode: &logv1.JoinNode{
			Spec: nodeSpec(name), Instance: &apiv1.Instance{BootId: fmt.Sprint(rnd.IntN(2)), Nonce: "1"}, TakesOver: true}}})
	case 2, 3:
		s := spec(1 + rnd.Uint32N(2))
		s.Resources.GpusPerNode = 4
		if rnd.IntN(2) == 0 {
			s.Resources.GpusPerNode = 0
			s.Resources.Gres = []*apiv1.GresRequest{{Name: "gpu", Type: "h100", Count: 2}, {Name: "ib", Count: 1}}
		}
		s.Hold = rnd.IntN(4) == 0
		if rnd.IntN(4) == 0 && v.Entry("reservation/r0") != nil {
			s.Reservation = "r0"
		}
		s.AutomaticRecovery = rnd.IntN(2) == 0
		if rnd.IntN(3) == 0 {
			s.Recovery = &apiv1.RecoveryPolicy{Spares: 1}
		}
		if rnd.IntN(3) == 0 {
			s.Array, s.ArrayThrottle = "0-4:2", rnd.Uint32N(3)
		}
		if rnd.IntN(4) == 0 {
			s.Dependencies = []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_ANY, JobId: id}}
		}
		do(root, &logv1.Command{Op: &logv1.Command_SubmitJobs{SubmitJobs: &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{s},
			Blobs: []*logv1.BlobContent{{Sha256: hashOf(script), Data: []byte(script)}}}}})
	case 4, 5:
		m := &mirror.Mirror{}
		m.Follow(v)
		for _, cmd := range placements(m, v) {
			do(self, cmd)
			place := cmd.GetPlace()
			now, record := r.log.View(), place.JobId
			if place.ArrayIndex != nil {
				record = now.Element(v.Job(record).Status.ArrayJobId, *place.ArrayIndex).Id
			}
			if got := now.Attempt(record, place.Attempt); got == nil {
				r.t.Fatalf("what the planner decided was refused: %v, %v", place, r.log.refused)
			}
		}
	case 6:
		if a != nil {
			var prepared []*apiv1.PreparedNode
			for _, g := range a.Placement.Groups {
				for _, n := range g.Nodes {
					prepared = append(prepared, &apiv1.PreparedNode{Node: n, Address: "x"})
				}
			}
			do(self, &logv1.Command{Op: &logv1.Command_StartAttempt{StartAttempt: &logv1.StartAttempt{JobId: id, Fence: a.Fence, Prepared: prepared}}})
		}
	case 7:
		do(root, &logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{id}}}})
	case 8:
		if a != nil && node != nil {
			do(&apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: name}, &logv1.Command{Op: &logv1.Command_ReportTasks{ReportTasks: &logv1.ReportTasks{
				Node: node.Number, Epoch: node.Epoch, Instance: node.Instance,
				Reports: []*logv1.TaskReport{{JournalId: 1, JobId: id, Fence: a.Fence, Event: &logv1.TaskReport_AttemptReaped{AttemptReaped: &logv1.AttemptReaped{}}}}}}})
		}
	case 9:
		if node != nil {
			do(self, &logv1.Command{Op: &logv1.Command_LoseNode{LoseNode: &logv1.LoseNode{Node: node.Number, Epoch: node.Epoch, Sentence: "x"}}})
			do(self, &logv1.Command{Op: &logv1.Command_FenceNode{FenceNode: &logv1.FenceNode{Node: node.Number, Epoch: node.Epoch}}})
		}
	case 10:
		req := &apiv1.UpdateNodesRequest{Names: []string{name}, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "x"}
		if rnd.IntN(2) == 0 {
			req = &apiv1.UpdateNodesRequest{Names: []string{name}, Change: &apiv1.UpdateNodesRequest_Resume{Resume: true}}
		}
		do(root, &logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: req}}})
	case 11:
		if node == nil {
			break
		}
		report := &logv1.ReportHealth{Node: node.Number, Epoch: node.Epoch, Instance: node.Instance}
		for i := range rnd.IntN(3) {
			report.Conditions = append(report.Conditions, &apiv1.Condition{
				Owner: "test", Code: fmt.Sprintf("C%d", i), Severity: apiv1.ConditionSeverity(1 + rnd.IntN(3)), Reason: "x",
				GpuMask: []uint64{rnd.Uint64() & 0xff & rnd.Uint64()}, EndsWork: rnd.IntN(4) == 0,
			})
		}
		do(&apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: name}, &logv1.Command{Op: &logv1.Command_ReportHealth{ReportHealth: report}})
	case 12:
		if node != nil {
			do(self, &logv1.Command{Op: &logv1.Command_SuspectNode{SuspectNode: &logv1.SuspectNode{Node: node.Number, Epoch: node.Epoch, Suspect: rnd.IntN(2) == 0}}})
		}
	case 14, 15, 16:
		do(root, randomCustoms(r, rnd, a))
	case 13: // A failure, and the survivors account for it.
		if a == nil || node == nil {
			break
		}
		do(self, &logv1.Command{Op: &logv1.Command_EndAttempt{EndAttempt: &logv1.EndAttempt{
			JobId: a.JobId, Fence: a.Fence, Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, FaultNode: node.Number, FaultTime: stamp(v.StateTime()), Sentence: "x"}}})
		for _, n := range flat(a.Placement) {
			if n := v.Node(n); n != node {
				do(&apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: n.Spec.Name}, &logv1.Command{Op: &logv1.Command_ReportTasks{
					ReportTasks: &logv1.ReportTasks{Node: n.Number, Epoch: n.Epoch, Instance: n.Instance, Reports: []*logv1.TaskReport{{JournalId: 1, JobId: id,
						Fence: a.Fence, Event: &logv1.TaskReport_AttemptReaped{AttemptReaped: &logv1.AttemptReaped{}}}}}}})
			}
		}
	}
	if err := fsm.CheckInvariants(r.log.View()); err != nil {
		r.t.Fatal(err)
	}
}

// randomCustoms changes who may run where and who makes way: reservations, a partition whose jobs go first, what was saved.
func randomCustoms(r *rig, rnd *rand.Rand, a *apiv1.Attempt) *logv1.Command {
	v := r.log.View()
	switch rnd.IntN(4) {
	case 3:
		return accountsOf(rnd.Uint32N(100))
	case 0:
		at := v.StateTime().Add(time.Duration(rnd.IntN(4)-2) * time.Hour)
		x := &apiv1.Reservation{Name: fmt.Sprint("r", rnd.IntN(2)), StartTime: stamp(at), EndTime: stamp(at.Add(3 * time.Hour)), Users: []string{"root"},
			Overlap: true, IgnoreJobs: true, Magnetic: rnd.IntN(2) == 0, Lend: rnd.IntN(2) == 0, Flex: rnd.IntN(3) == 0}
		for n := range v.Nodes() {
			if x.NodeList == "" || rnd.IntN(2) == 0 {
				x.NodeList += "," + n.Spec.Name
			}
		}
		x.NodeList = strings.TrimPrefix(x.NodeList, ",")
		if rnd.IntN(3) == 0 {
			x.Recurrence = apiv1.Recurrence_RECURRENCE_DAILY
		}
		change := making(x)
		if v.Entry("reservation/"+x.Name) != nil {
			change = &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Remove{Remove: x.Name}}
		}
		return &logv1.Command{Op: &logv1.Command_ChangeReservation{ChangeReservation: &logv1.ChangeReservation{Request: change}}}
	case 1:
		c := proto.CloneOf(v.Configuration())
		c.Settings = &apiv1.Settings{PreemptMode: apiv1.PreemptMode(1 + rnd.IntN(3)), PreemptExemptS: rnd.Uint32N(100),
			EnforceAccounts: v.Entry("account/lab") != nil && rnd.IntN(2) == 0}
		return &logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}}
	default:
		return &logv1.Command{Op: &logv1.Command_CommitCheckpoint{CommitCheckpoint: &logv1.CommitCheckpoint{Checkpoint: &apiv1.Checkpoint{
			JobId: a.GetJobId(), Fence: a.GetFence(), Path: "/c", Step: rnd.Uint64N(100), ManifestHash: hashOf(fmt.Sprint(rnd.Uint64()))}}}}
	}
}

// placements are the commands that a pass over a view decides on.
func placements(m *mirror.Mirror, v *fsm.View) []*logv1.Command {
	var all []*logv1.Command
	d := m.View().Plan(sched.Time(time.Now().UnixMilli()), sched.DefaultLimits())
	for i := range d.Placements {
		all = append(all, placing(v, &d.Placements[i]))
	}
	return all
}

// A new leader reads a long queue in slices. A job that keeps nodes begins again with the first; the others wait until the first of them is known.
func TestALongQueueHoldsNoRecoveryUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := contested(t, 2, apiv1.PreemptMode_PREEMPT_MODE_OFF)
		defer r.end()
		held := training(1, 0)
		held.Hold = true
		for range mirror.SliceOfJobs/500 + 1 {
			r.must(&logv1.Command{Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Name: "alice"},
				Op: &logv1.Command_SubmitJobs{SubmitJobs: &logv1.SubmitJobs{Specs: slices.Repeat([]*apiv1.JobSpec{held}, 500)}}})
		}
		run := r.submit(training(1, 0))
		r.eventually(time.Second, "runs", r.running(run))
		r.depose()
		r.must(&logv1.Command{DecidedInTerm: r.log.term, Op: &logv1.Command_EndAttempt{EndAttempt: &logv1.EndAttempt{
			JobId: run, Fence: r.log.View().Attempt(run, 1).Fence, Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, Sentence: "a GPU failed"}}})
		r.change(1, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{Hold: false}})
		first := r.contend("phigh g8")
		m, v := &mirror.Mirror{}, r.log.View()
		for _, want := range [][]uint32{{run}, {run, first}} {
			m.Follow(v)
			var placed []uint32
			for _, p := range m.Plan(sched.Time(time.Now().UnixMilli()), sched.DefaultLimits()).Placements {
				placed = append(placed, uint32(p.Job))
			}
			if slices.Sort(placed); !slices.Equal(placed, want) {
				t.Errorf("placed %v, not %v", placed, want)
			}
		}
	})
}

// Jobs must translate as from scratch, and a limit must not have them translated again.
func TestAChangeOfAPartitionTranslatesJobsOnlyIfItMattersToThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(1)
		r.depose()
		configure := func(change func(*apiv1.Configuration)) {
			c := proto.CloneOf(r.log.View().Configuration())
			change(c)
			r.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
		}
		configure(func(c *apiv1.Configuration) {
			c.Partitions = append(c.Partitions[:1], &apiv1.Partition{Name: "other", Nodes: "ALL"})
		})
		s := spec(1)
		s.Partitions = []string{r.log.View().DefaultPartition().Name, "other"}
		r.submit(s)
		translated := 0
		m := &mirror.Mirror{LeavesOut: func(*apiv1.Job) bool { translated++; return false }}
		m.Follow(r.log.View())
		for i, c := range []struct {
			change  *apiv1.Partition
			matters bool
		}{
			{&apiv1.Partition{MaxTimeS: 660}, false},
			{&apiv1.Partition{MaxNodes: 3, Down: true, Exclusive: true}, false},
			{&apiv1.Partition{PriorityTier: 5}, true},
			{&apiv1.Partition{MinNodes: 2}, true},
		} {
			configure(func(all *apiv1.Configuration) { proto.Merge(all.Partitions[1], c.change) })
			translated = 0
			m.Follow(r.log.View())
			fresh := &mirror.Mirror{}
			fresh.Follow(r.log.View())
			if a, b := m.View().Dump(), fresh.View().Dump(); a != b || c.matters != (translated > 0) {
				t.Errorf("change %d translates %d jobs; by changes\n%s\nfrom scratch\n%s", i, translated, a, b)
			}
		}
	})
}
