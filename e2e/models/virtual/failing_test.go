package virtual

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file checks guarantee G10. The site repairs suspect nodes, every node is sound, and jobs with --auto-resume fail wherever they run.

// defect is why a program fails for some time: a bug until its user has fixed it, or an outage of a service.
type defect struct {
	from, until time.Duration
	// showsAfter is for how long a program runs that starts in that time.
	showsAfter time.Duration
	// nodeIndex is the position in the job of the node that fails first. With hangs, the other nodes wait for it.
	nodeIndex uint32
	hangs     bool
	// isOfOneNode makes it a fault of the node on which the job first runs.
	isOfOneNode bool
}

// suspicions is what such a day knows.
type suspicions struct {
	// byChance has the nodes that a job left just before its defect ended. No evidence can tell them from faulty ones.
	byChance map[string]bool
	// replaced counts the nodes that jobs have left on a suspicion.
	replaced int
	// faulty is nil unless a defect is of one node.
	faulty *machine
}

func dayWithRepairs(seed uint64, b bugs) *sim {
	s := newSim(seed, b)
	s.faulty, s.dusk, s.users = false, 6*time.Hour, s.users[:2]
	s.suspicions = &suspicions{byChance: map[string]bool{}}
	s.repairRules = []*apiv1.RepairRule{{
		Faults:  []string{"node/SUSPECT"},
		Actions: []*apiv1.RepairAction{{Kind: apiv1.RepairAction_KIND_GPU_RESET}, {Kind: apiv1.RepairAction_KIND_REBOOT}},
	}}
	return s
}

// failingJobs each submit a job at the present time.
var failingJobs = map[string]func(*sim){
	"a typo on one node":   func(s *sim) { s.submitFailing(1, "", s.newBug(5*time.Second)) },
	"a typo in a wide job": func(s *sim) { s.submitFailing(12, "", s.newBug(5*time.Second)) },
	"a typo in an array":   func(s *sim) { s.submitFailing(1, "1-4", s.newBug(5*time.Second)) },
	"a crash after saving": func(s *sim) { s.submitFailing(1+s.rng.Uint32N(4), "", s.newBug(2*saveEvery)) },
	"a rank that hangs": func(s *sim) {
		bug := s.newBug(time.Minute)
		bug.hangs = true
		s.submitFailing(4, "", bug)
	},
	"an outage": func(s *sim) {
		from := s.now + 4*saveEvery
		outage := defect{from: from, until: from + s.between(5*time.Minute, 90*time.Minute), showsAfter: 20 * time.Second}
		s.submitFailing(1, "", outage)
		s.submitFailing(4, "", outage)
	},
}

// failingDay submits the same kind of job again and again, so that later jobs meet the suspects of earlier ones.
func failingDay(seed uint64, b bugs, submit func(*sim)) *sim {
	s := dayWithRepairs(seed, b)
	for range 4 {
		s.after(s.between(5*time.Minute, 2*time.Hour), func() { submit(s) })
	}
	return s
}

func TestJobsThatFailEverywhereTakeNoNodeOutOfService(t *testing.T) {
	first, n := seeds(t, 4, 200)
	for name, submit := range failingJobs {
		t.Run(name, func(t *testing.T) {
			replaced, byChance := 0, 0
			for seed := first; seed < first+n; seed++ {
				s := failingDay(seed, bugs{}, submit)
				if err := s.run(); err != nil {
					t.Fatalf("seed %d, after %v: %v", seed, s.now, err)
				}
				replaced, byChance = replaced+s.suspicions.replaced, byChance+len(s.suspicions.byChance)
			}
			t.Logf("%d seeds: %d suspects, of which %d were left just before the defect ended", n, replaced, byChance)
			if replaced <= 2*byChance {
				t.Error("that is too little to mean anything")
			}
		})
	}
}

// TestAJobThatFailsOnOneNodeHasItRepaired shows that the rules of these days act, and that the check sees it.
func TestAJobThatFailsOnOneNodeHasItRepaired(t *testing.T) {
	s := dayWithRepairs(1, bugs{})
	s.after(5*time.Minute, func() { s.submitFailing(1, "", defect{until: day, showsAfter: time.Minute, isOfOneNode: true}) })
	if err := s.run(); err == nil || !strings.Contains(err.Error(), "G10: node "+s.suspicions.faulty.name+" ") {
		t.Errorf("the day ended with %v", err)
	}
}

// newBug returns a defect that its user fixes after some hours.
func (s *sim) newBug(showsAfter time.Duration) defect {
	return defect{from: s.now, until: s.now + 3*time.Hour, showsAfter: showsAfter}
}

func (s *sim) submitFailing(nodes uint32, array string, d defect) {
	s.names++
	spec := &apiv1.JobSpec{
		Name: fmt.Sprint("failing-", s.names), Comment: s.bugs.comment, Array: array,
		Kind: apiv1.JobKind_JOB_KIND_RUN, Args: []string{"train"}, WorkDir: "/home",
		Requeue: true, AutomaticRecovery: true, Recovery: &apiv1.RecoveryPolicy{AutoResume: new(true)},
		Resources:  &apiv1.ResourceRequest{NodesMin: nodes, GpusPerNode: gpus},
		Checkpoint: &apiv1.CheckpointOptions{Directories: []string{"/scratch"}},
	}
	submit := &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}}
	if nodes == 1 {
		spec.Kind, spec.Args, spec.ScriptBlob = apiv1.JobKind_JOB_KIND_BATCH, nil, shellHash
		submit.Blobs = []*logv1.BlobContent{{Sha256: shellHash, Data: []byte(shell)}}
	}
	d.nodeIndex = s.rng.Uint32N(nodes)
	s.users[0].send(submit, &plan{duration: 90 * time.Minute, defect: &d})
}

// sufferFrom lets a process that has just started fail of its program's defect, if that comes before its end.
func (p *supervisor) sufferFrom(d *defect) {
	s := p.m.s
	if d == nil || p.step.order.NodeIndex != d.nodeIndex {
		return
	}
	if d.isOfOneNode {
		if s.suspicions.faulty = cmp.Or(s.suspicions.faulty, p.m); p.m != s.suspicions.faulty {
			return
		}
	}
	left := s.canon.Attempt(p.job, p.fence.Attempt-1).GetDiagnosis().GetBlamedNodes()
	s.suspicions.replaced += len(left)
	if s.now >= d.until {
		for _, name := range left {
			s.suspicions.byChance[name] = true
		}
		return
	}
	s.after(max(d.from-s.now, d.showsAfter), func() {
		if !p.works() {
			return
		}
		for _, peer := range slices.Clone(s.live[p.job]) {
			switch {
			case d.hangs:
				peer.hang()
				peer.awaitInspection(peer == p)
			case peer == p:
				p.crash()
			default:
				s.after(s.between(3*time.Second, 10*time.Second), peer.crash) // Its collective fails.
			}
		}
	})
}

func (p *supervisor) crash() {
	if p.works() {
		exit := &apiv1.TaskExit{Code: 1}
		p.m.s.truth[p.key()] = exit
		p.finish(result{exit: exit, failedAt: p.m.s.wall()})
	}
}

// awaitInspection reports the stack of a hung process when the controllers ask for it.
func (p *supervisor) awaitInspection(isOdd bool) {
	if !p.running() {
		return
	}
	hang := p.m.s.canon.Attempt(p.job, p.fence.Attempt).GetHang()
	if hang == nil {
		p.m.s.after(5*time.Second, func() { p.awaitInspection(isOdd) })
		return
	}
	stack := &apiv1.Stack{Frames: "all_reduce", Processes: 1}
	if isOdd {
		stack.Frames = "load_batch"
	}
	part := &logv1.HangInspected{Number: hang.Number, Stacks: []*apiv1.Stack{stack}}
	p.m.append(&logv1.TaskReport{JobId: p.job, Fence: p.fence, Event: &logv1.TaskReport_HangInspected{HangInspected: part}})
	p.m.changed()
}

// isSkippedForDefect reports whether a job tries an older checkpoint than a file, because it keeps failing.
func (s *sim) isSkippedForDefect(p *supervisor, f *file) bool {
	isSkipped := func(c *apiv1.Checkpoint) bool { return c.Path == f.path && c.Skipped }
	return s.planOf(p).defect != nil && slices.ContainsFunc(s.canon.Ledger(p.job), isSkipped)
}

// checkInService checks that a node, which may be nil, is neither drained nor due for a repair (G10).
func (s *sim) checkInService(n *apiv1.Node) {
	isTaken := n.GetDrain() || n.GetRepair() != nil
	if s.suspicions != nil && isTaken && !s.suspicions.byChance[n.Spec.Name] {
		s.fail("G10: node %s is taken out of service; its faults: %v", n.Spec.Name, n.Faults)
	}
}
