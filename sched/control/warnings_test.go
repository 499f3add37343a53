package control

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/reservations"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/prospect"
)

// rigChange is what an operator does.
type rigChange func(*rig)

func changingNodes(request *apiv1.UpdateNodesRequest, names ...string) rigChange {
	request.Names = names
	return func(r *rig) {
		r.must(&logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: proto.CloneOf(request)}}})
	}
}

func drainingNodes(names ...string) rigChange {
	return changingNodes(&apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "test"}, names...)
}

func settingFeature(feature string, names ...string) rigChange {
	features := &apiv1.NodeFeatures{Names: []string{feature}}
	return changingNodes(&apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Features{Features: features}}, names...)
}

func changingPartition(change func(*apiv1.Partition)) rigChange {
	return func(r *rig) {
		c := proto.CloneOf(r.log.View().Configuration())
		change(c.Partitions[0])
		r.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
	}
}

func limitingLab(limits *apiv1.Limits) rigChange {
	return func(r *rig) {
		command := accountsOf(0)
		command.GetChangeAccounts().Request.Accounts[0].Limits = limits
		r.must(command)
	}
}

func announcingMaintenance(name, nodes string, after time.Duration) rigChange {
	return func(r *rig) {
		begin := time.Now().Add(after)
		r.reserve(making(&apiv1.Reservation{
			Name: name, NodeList: nodes, Maintenance: true, Overlap: true, StartTime: stamp(begin), EndTime: stamp(begin.Add(time.Hour)),
		}))
	}
}

func changingReservation(change func(*apiv1.Reservation)) rigChange {
	return func(r *rig) {
		x := proto.CloneOf(reservations.BookOf(r.log.View()).Named("a"))
		change(x)
		r.reserve(&apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Update{Update: x}})
	}
}

func deletingReservation(r *rig) {
	r.reserve(&apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Remove{Remove: "a"}})
}

func withAutoResume(s *apiv1.JobSpec) { s.Recovery = &apiv1.RecoveryPolicy{AutoResume: new(true)} }
func inReservation(s *apiv1.JobSpec)  { s.Reservation = "a" }
func asResumingInReservation(s *apiv1.JobSpec) {
	withAutoResume(s)
	inReservation(s)
}

// startRecoverable returns a job of ten hours that runs on two of three nodes. prepare may be nil.
func startRecoverable(r *rig, prepare func(*apiv1.JobSpec)) uint32 {
	limitingLab(&apiv1.Limits{Gpus: new(uint32(16))})(r)
	r.tidy(3)
	settingFeature("ib", "n1", "n2", "n3")(r)
	s := limited(2, 10*3600)
	s.AutomaticRecovery, s.Resources.Constraint = true, "ib"
	if prepare != nil {
		prepare(s)
	}
	if s.Reservation != "" {
		r.reserveForAlice(&apiv1.Reservation{NodeList: "n[1-3]"}, 0)
	}
	id := r.submit(s)
	r.eventually(time.Minute, "the job runs", r.running(id))
	return id
}

// Each warning, and each silence, is compared with what the leader then does with the job.
func TestWarningsForetellWhetherAJobRestarts(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*apiv1.JobSpec)
		change  rigChange
		// cause is part of the operator's warning; empty if there must be none.
		cause string
		// restartsInPlace is set if a restart on request works although the job is stranded.
		restartsInPlace bool
	}{
		"a spare node is drained":       {change: drainingNodes("n3")},
		"one of its nodes is drained":   {change: drainingNodes("n1")},
		"too many nodes are drained":    {change: drainingNodes("n1", "n3"), cause: "drained"},
		"a feature is removed":          {change: settingFeature("eth", "n1", "n3"), cause: "ib"},
		"one node loses a feature":      {change: settingFeature("eth", "n1")},
		"the partition goes down":       {change: changingPartition(func(p *apiv1.Partition) { p.Down = true }), cause: "down"},
		"the partition shrinks":         {change: changingPartition(func(p *apiv1.Partition) { p.Nodes = "n1" }), cause: "partition main"},
		"the partition limits nodes":    {change: changingPartition(func(p *apiv1.Partition) { p.MaxNodes = 1 }), cause: "partition main", restartsInPlace: true},
		"a limit just suffices":         {change: limitingLab(&apiv1.Limits{Nodes: new(uint32(2))})},
		"a limit is lowered":            {change: limitingLab(&apiv1.Limits{Gpus: new(uint32(8))}), cause: "account lab"},
		"a limit for one job is set":    {change: limitingLab(&apiv1.Limits{JobNodes: new(uint32(1))}), cause: "account lab", restartsInPlace: true},
		"a budget is used up":           {prepare: withAutoResume, change: limitingLab(&apiv1.Limits{GpuMinutes: new(uint64(1))}), cause: "account lab"},
		"a budget lasts for a while":    {prepare: withAutoResume, change: limitingLab(&apiv1.Limits{GpuMinutes: new(uint64(16 * 120))})},
		"maintenance after its limit":   {change: announcingMaintenance("fans", "ALL", 11*time.Hour)},
		"maintenance within its limit":  {change: announcingMaintenance("fans", "ALL", time.Hour), cause: "fans"},
		"maintenance that it may cross": {prepare: withAutoResume, change: announcingMaintenance("fans", "ALL", time.Hour)},
		"its reservation is deleted":    {prepare: asResumingInReservation, change: deletingReservation, cause: "reservation a is gone"},
		"its reservation is given away": {
			prepare: inReservation, change: changingReservation(func(x *apiv1.Reservation) { x.Users = []string{"bob"} }), cause: "no longer admits",
		},
		"its reservation ends sooner": {
			prepare: inReservation, change: changingReservation(func(x *apiv1.Reservation) { x.EndTime = stamp(time.Now().Add(time.Hour)) }),
		},
	} {
		for _, isInPlace := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newRig(t, &apiv1.Settings{EnforceAccounts: true}, Faults{})
					defer r.end()
					id := startRecoverable(r, c.prepare)
					before := r.log.View()
					c.change(r)
					wantsRestart := c.cause == ""
					if isInPlace {
						wantsRestart = wantsRestart || c.restartsInPlace
						check := r.whyWaiting(id).Restart
						if check == nil || (check.CauseMessage == "") != wantsRestart || (check.RemedyMessage == "") != wantsRestart {
							t.Errorf("the check before a restart: %v", check)
						}
						r.change(id, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Restart{Restart: &apiv1.RestartRequest{GraceS: new(uint32(0))}}})
					} else {
						requireStranded(r, before, id, c.cause)
						requireStranded(r, r.log.View(), id, "") // The next change is not to blame.
						r.change(id, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}})
					}
					time.Sleep(30 * time.Second)
					if s := r.job(id).Status; (s.Attempt == 2 && r.running(id)()) != wantsRestart {
						t.Errorf("in place: %v; a restart was foretold: %v; the job: %v", isInPlace, wantsRestart, s)
					}
				})
			})
		}
	}
}

func TestMaintenanceThatBeginsAtOnceStrandsOnlyAJobThatCannotRunAfterIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{EnforceAccounts: true}, Faults{})
		defer r.end()
		id := startRecoverable(r, withAutoResume)
		before := r.log.View()
		announcingMaintenance("fans", "ALL", time.Minute)(r)
		requireStranded(r, before, id, "")
		announcingMaintenance("pumps", "ALL", time.Hour)(r)
		requireStranded(r, before, id, "fans")
	})
}

// requireStranded checks that the changes since a view strand one job for a cause, or none if the cause is empty.
func requireStranded(r *rig, before *fsm.View, id uint32, cause string) {
	r.t.Helper()
	groups, isComplete := r.control.StrandedJobs(before, r.log.View())
	isNamed := len(groups) == 1 && slices.Equal(groups[0].JobIds, []uint32{id}) && strings.Contains(groups[0].Message, cause)
	if !isComplete || cause == "" && len(groups) > 0 || cause != "" && !isNamed {
		r.t.Errorf("stranded: %v, complete: %v; want the cause %q", groups, isComplete, cause)
	}
}

func TestAJobThatHasNotAskedForRecoveryIsNotNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		id := startRecoverable(r, func(s *apiv1.JobSpec) { s.AutomaticRecovery = false })
		before := r.log.View()
		drainingNodes("n1", "n2", "n3")(r)
		requireStranded(r, before, id, "")
	})
}

func TestOtherJobsCountAgainstLimitsButOccupyNoNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{EnforceAccounts: true}, Faults{})
		defer r.end()
		id := startRecoverable(r, nil)
		limitingLab(&apiv1.Limits{Gpus: new(uint32(24))})(r)
		r.eventually(time.Minute, "the other job runs", r.running(r.submit(spec(1))))
		before := r.log.View()
		drainingNodes("n1")(r)
		requireStranded(r, before, id, "")
		limitingLab(&apiv1.Limits{Gpus: new(uint32(16))})(r)
		requireStranded(r, before, id, "account lab")
	})
}

func TestAReservationThatGetsAReplacementStrandsNoJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.tidy(3)
		r.reserveForAlice(&apiv1.Reservation{NodeCount: 2}, 0)
		s := spec(2)
		s.AutomaticRecovery, s.Reservation = true, "a"
		id := r.submit(s)
		r.eventually(time.Minute, "the job runs", r.running(id))
		before := r.log.View()
		drainingNodes("n1")(r)
		requireStranded(r, before, id, "")
		drainingNodes("n2")(r)
		requireStranded(r, before, id, "drained")
	})
}

func TestASearchThatRunsOutOfTimeHasCheckedTheLargestJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.tidy(2)
		var last uint32
		for _, nodes := range append(slices.Repeat([]uint32{1}, 104), 2) {
			s := spec(nodes)
			s.AutomaticRecovery, s.Resources = true, &apiv1.ResourceRequest{NodesMin: nodes, MemoryPerNodeMb: 1}
			s.Resources.Exclude = [][]string{{"n1"}, {"n2"}, nil}[max(last%2, 2*(nodes-1))] // This leaves CPUs on both nodes.
			last = r.submit(s)
		}
		r.eventually(time.Minute, "the last job runs", r.running(last))
		before := r.log.View()
		drainingNodes("n1", "n2")(r)
		stranded, unchecked := prospect.FindStranded(before, r.log.View(), sched.Time(time.Now().UnixMilli()), func() bool { return false })
		if len(stranded) != 100 || unchecked != 5 || stranded[99].ID != last {
			t.Errorf("%d jobs are unchecked, and these are stranded: %v", unchecked, stranded)
		}
	})
}

func TestANewJobIsToldWhichMaintenanceItWaitsFor(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*apiv1.JobSpec)
		// maintenance is empty if there must be no warning.
		maintenance string
	}{
		"its limit reaches into it":  {func(*apiv1.JobSpec) {}, "fans"},
		"it needs an earlier node":   {func(s *apiv1.JobSpec) { s.Resources.NodesMin = 3 }, "disk"},
		"only --auto-resume":         {withAutoResume, "fans"},
		"it ends before":             {func(s *apiv1.JobSpec) { s.TimeLimitS = 3600 }, ""},
		"its minimum ends before":    {func(s *apiv1.JobSpec) { s.TimeMinS = 3600 }, ""},
		"it fits on another node":    {func(s *apiv1.JobSpec) { s.Resources.NodesMin = 1 }, ""},
		"it begins later":            {func(s *apiv1.JobSpec) { s.BeginTime = stamp(time.Now().Add(4 * time.Hour)) }, ""},
		"a drained node holds it up": {func(s *apiv1.JobSpec) { s.Resources.NodesMin = 4 }, ""},
		"it may cross it": {func(s *apiv1.JobSpec) {
			withAutoResume(s)
			s.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/saves"}}
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, nil, Faults{})
				defer r.end()
				r.tidy(4)
				drainingNodes("n4")(r)
				s := limited(2, 10*3600)
				c.prepare(s)
				warn := func() string {
					return r.control.WarnOfMaintenance(r.log.View(), s, &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Name: "alice"})
				}
				if got := warn(); got != "" {
					t.Errorf("without maintenance: %s", got)
				}
				announcingMaintenance("disk", "n1", 30*time.Minute)(r)
				warn() // The next answer must follow the state.
				announcingMaintenance("fans", "n2", 2*time.Hour)(r)
				if got := warn(); (got == "") != (c.maintenance == "") || !strings.Contains(got, c.maintenance) {
					t.Errorf("got %q, want maintenance %q", got, c.maintenance)
				}
				id := r.submit(s)
				time.Sleep(10 * time.Second)
				waitsForOtherCause := s.BeginTime != nil || s.Resources.NodesMin == 4
				if mayStart := c.maintenance == "" && !waitsForOtherCause; r.running(id)() != mayStart {
					t.Errorf("the job: %v", r.job(id).Status)
				}
			})
		})
	}
}
