package sched

import (
	"slices"
	"strings"
	"testing"
)

var leewayOfARestart = Leeway{LeastS: 240, Maintenance: true, OwnEnd: true, Others: true}

func TestARunMovesItsSegmentInsteadOfWaitingForItsBlock(t *testing.T) {
	for _, leeway := range []Leeway{leewayOfARestart, {}} {
		v, j := zoned(nil, 2, 2), gang(1, 2, 8, 3600)
		j.Request.Segment, j.Leeway = 2, leeway
		v.SetJob(restarting(v, j, runOn(v, 1, hour, 1, 2), nil, 2))
		var want []NodeID // Other jobs keep their nodes, and wait.
		if leeway.Others {
			want = []NodeID{3, 4}
		}
		if got := nodesOfOnly(v.Plan(0, DefaultLimits())); !slices.Equal(got, want) {
			t.Errorf("with %+v it restarts on %v, want %v", leeway, got, want)
		}
	}
}

func TestARestartReplacesANodeThatHasLostItsFeature(t *testing.T) {
	v, j := cluster(3, 8), gang(1, 2, 8, 3600)
	j.Request.Constraint = "fast"
	setFeatures(v, "fast", "slow", "fast")
	v.SetJob(restarting(v, j, runOn(v, 1, hour, 1, 2), nil))
	if got := nodesOfOnly(v.Plan(0, DefaultLimits())); !slices.Equal(got, []NodeID{1, 3}) {
		t.Errorf("it restarts on %v", got)
	}
}

func TestANewRunCrossesMaintenanceButNotTheReservationAfterIt(t *testing.T) {
	v, j := cluster(2, 8), gang(1, 1, 8, 10*3600)
	j.Leeway = Leeway{LeastS: 240, Maintenance: true}
	v.SetWindows([]Window{
		{Name: "course", Spans: []Span{{5 * hour, 6 * hour}}, Nodes: []NodeID{1}},
		{Name: "firmware", Spans: []Span{{hour, 2 * hour}}, Nodes: []NodeID{1, 2}, Maintenance: true},
	})
	v.SetJob(j)
	if got := nodesOfOnly(v.Plan(0, DefaultLimits())); !slices.Equal(got, []NodeID{2}) {
		t.Errorf("it starts on %v", got)
	}
}

// Job 2 is planned on the idle node, before the run's expected start. Then the run's other node returns early.
func TestAnInterruptedRunDoesNotWaitForAJobThatWasPlannedBehindIt(t *testing.T) {
	v, run := cluster(4, 8), gang(1, 2, 8, 100*3600)
	run.Attempt, run.Leeway = 2, leewayOfARestart
	run.Request.Include = []string{v.nodes[1].Name, v.nodes[2].Name}
	short := gang(2, 2, 8, 3600)
	short.Request.Include = []string{v.nodes[1].Name, v.nodes[3].Name}
	runOn(v, 10, 10*hour, 2)
	runOn(v, 11, hour, 3, 4)
	v.SetJob(run)
	v.SetJob(short)
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) > 0 || len(d.Reservations) != 2 {
		t.Fatalf("placed %+v, planned %+v", d.Placements, d.Reservations)
	}
	v.RemoveClaim(10)
	changeNode(v, 2, func(n *Node) { n.UsedCPUs, n.UsedGPUs, n.Owners = nil, nil, 0 })
	if got := nodesOfOnly(v.Plan(1000, DefaultLimits())); !slices.Equal(got, []NodeID{1, 2}) {
		t.Errorf("it starts on %v", got)
	}
}

func TestOnlyAnInterruptedRunTakesTheSpareOfItsReservation(t *testing.T) {
	for attempt, want := range map[uint32][]NodeID{1: nil, 2: {1, 2}} {
		v, j := cluster(2, 8), windowed(1, 2, 3600, "pretrain")
		j.Attempt, j.Leeway = attempt, leewayOfARestart
		v.SetWindows([]Window{{Name: "pretrain", Spans: []Span{{0, 2 * hour}}, Nodes: []NodeID{1, 2}, Spares: 1}})
		v.SetJob(j)
		if got := nodesOfOnly(v.Plan(0, DefaultLimits())); !slices.Equal(got, want) {
			t.Errorf("attempt %d starts on %v, want %v", attempt, got, want)
		}
	}
}

func TestConstraintsWithoutASetAdmitNoNode(t *testing.T) {
	v := cluster(2, 8)
	v.Plan(0, DefaultLimits())
	s := &classShape{shape: shape{nodesMin: 1, nodesMax: 1}, constraints: &constraints{}}
	if picks := v.idx.arrange(s, v.idx.takes, func(*classShape, int) uint32 { return 1 }, func(int) uint64 { return 0 }, 0); picks != nil {
		t.Errorf("it picks %v", picks)
	}
}

// Two segments and a spare need two blocks with two nodes each. Any five nodes do not do.
func TestAJobWithSparesPreemptsAndIsPlannedOnlyWhereItsSegmentsFit(t *testing.T) {
	v, j := zoned(nil, 3, 2, 2), high(1, 4, 3600)
	j.Request.Segment, j.Request.Spares = 2, 1
	runs(v, 2, 100*hour, Yield{GraceS: 30}, 1)
	runOn(v, 3, hour, 5, 7)
	v.SetJob(j)
	d := v.Plan(0, DefaultLimits())
	if len(d.Preemptions) != 0 {
		t.Errorf("it preempts for nodes that hold only one segment: %+v", d.Preemptions)
	}
	if len(d.Reservations) != 1 || d.Reservations[0].Start != hour || len(d.Reservations[0].Nodes) != 5 {
		t.Errorf("its plan is %+v, want five nodes when job 3 ends", d.Reservations)
	}
}

func TestAJobIsToldThatItsReservedNodesDoNotQualify(t *testing.T) {
	v, j := cluster(4, 8), gang(1, 2, 8, 3600)
	j.Request.Constraint, j.Windows, j.Windowed = "fast", []string{"r"}, true
	setFeatures(v, "fast", "slow", "fast", "fast")
	v.SetWindows([]Window{{Name: "r", Nodes: []NodeID{1, 2}, Spans: []Span{{0, 100 * hour}}}})
	v.SetJob(j)
	if why := v.Plan(0, DefaultLimits()).Reason(1).Sentence; !strings.Contains(why, "of reservation r, 1 is outside the partition or without") {
		t.Errorf("it shows %q", why)
	}
}

// Job 2 is planned on all nodes for the end of the reservation, which the run's limit exceeds.
func TestARunThatItsReservationCapsDoesNotWaitForAJobPlannedAfterIt(t *testing.T) {
	v, run, wide := cluster(3, 8), windowed(1, 2, 100*3600, "r"), gang(2, 3, 8, 3600)
	run.Attempt, run.Leeway, wide.Priority = 2, leewayOfARestart, 9
	v.SetWindows([]Window{{Name: "r", Nodes: []NodeID{1, 2, 3}, Spans: []Span{{0, 10 * hour}}}})
	v.SetJob(wide)
	v.SetJob(restarting(v, run, runOn(v, 1, 10*hour, 1, 2), nil, 2))
	if got := nodesOfOnly(v.Plan(0, DefaultLimits())); !slices.Equal(got, []NodeID{1, 3}) {
		t.Errorf("it restarts on %v", got)
	}
}

func TestASpareThatWasReservedSinceReplacesNoNode(t *testing.T) {
	v, j := cluster(4, 8), gang(1, 2, 8, 10*3600)
	groups := runOn(v, 1, 10*hour, 1, 2, 3)
	own, spare := groups[0], groups[0]
	own.Nodes, spare.Nodes = []NodeID{1, 2}, []NodeID{3}
	v.SetWindows([]Window{{Name: "course", Nodes: []NodeID{3}, Spans: []Span{{hour, 2 * hour}}}})
	v.SetExtensions([]Extension{{Replacement: Replacement{
		Job: j, Partition: "gpu", Groups: []Group{own}, Spares: []Group{spare}, Leave: []NodeID{2},
	}}})
	got := v.Plan(0, DefaultLimits()).Extended
	if len(got) != 1 || !slices.Equal(flat(got[0].Nodes.Groups), []NodeID{4}) {
		t.Errorf("its replacements are %+v", got)
	}
}

func TestAnInterruptedRunDoesNotWaitForABorrowerThatIsOnlyPlanned(t *testing.T) {
	for attempt, want := range map[uint32][]NodeID{1: nil, 2: {1, 2}} {
		v, run, borrower := cluster(3, 8), windowed(1, 2, 10*3600, "r"), gang(2, 3, 8, 3600)
		run.Attempt, run.Leeway, borrower.Priority = attempt, leewayOfARestart, 9
		v.SetWindows([]Window{{Name: "r", Nodes: []NodeID{1, 2}, Spans: []Span{{0, 100 * hour}}, Lend: true}})
		runOn(v, 3, hour, 3)
		v.SetJob(borrower)
		v.SetJob(run)
		if got := nodesOfOnly(v.Plan(0, DefaultLimits())); !slices.Equal(got, want) {
			t.Errorf("attempt %d starts on %v, want %v", attempt, got, want)
		}
	}
}

func TestARunningJobGetsAReplacementInAReservationThatWasShortened(t *testing.T) {
	v, j := cluster(3, 8), windowed(1, 2, 10*3600, "r")
	groups := runOn(v, 1, 10*hour, 1, 2)
	v.SetWindows([]Window{{Name: "r", Nodes: []NodeID{1, 2, 3}, Spans: []Span{{0, 5 * hour}}}})
	v.SetExtensions([]Extension{{Replacement: Replacement{Job: j, Partition: "gpu", Groups: groups, Leave: []NodeID{2}}}})
	got := v.Plan(0, DefaultLimits()).Extended
	if len(got) != 1 || !slices.Equal(flat(got[0].Nodes.Groups), []NodeID{3}) {
		t.Errorf("its replacements are %+v", got)
	}
}

func TestARunningJobGetsAReplacementBesideANodeThatHasLostItsFeature(t *testing.T) {
	v, j := cluster(4, 8), gang(1, 2, 8, 3600)
	j.Request.Constraint = "fast"
	setFeatures(v, "slow", "fast", "slow", "fast")
	groups := runOn(v, 1, hour, 1, 2)
	v.SetExtensions([]Extension{{Replacement: Replacement{Job: j, Partition: "gpu", Groups: groups, Leave: []NodeID{2}}}})
	got := v.Plan(0, DefaultLimits()).Extended
	if len(got) != 1 || !slices.Equal(flat(got[0].Nodes.Groups), []NodeID{4}) {
		t.Errorf("its replacements are %+v", got)
	}
}

// Job 2 has preempted job 4 on node 1, but must then wait five hours for node 2.
func TestAJobThatHasPreemptedInVainKeepsNoNodeFromAJobAheadOfIt(t *testing.T) {
	v, ahead, wide := cluster(2, 8), gang(1, 1, 8, 10*3600), high(2, 2, 3600)
	ahead.Priority = wide.Priority + 1
	runOn(v, 3, 5*hour, 2)
	runs(v, 4, 30_000, Yield{GraceS: 30, For: 2}, 1)
	v.SetJob(wide)
	if d := v.Plan(0, DefaultLimits()); len(d.Reservations) != 1 || d.Reservations[0].Start != 5*hour {
		t.Fatalf("the plan is %+v", d.Reservations)
	}
	v.RemoveClaim(4)
	changeNode(v, 1, func(n *Node) { n.UsedCPUs, n.UsedGPUs, n.Owners = nil, nil, 0 })
	v.SetJob(ahead)
	if got := nodesOfOnly(v.Plan(31_000, DefaultLimits())); !slices.Equal(got, []NodeID{1}) {
		t.Errorf("the job ahead starts on %v", got)
	}
}
