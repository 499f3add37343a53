package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func pairCheck(name string) *apiv1.HealthCheck {
	return &apiv1.HealthCheck{Name: name, Command: []string{"/bin/pair"}, Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_IN_PAIRS}}
}

// searchRig plays a job that trains a step and hangs, on a cluster with a pair check.
type searchRig struct {
	*remedyRig
	// bad nodes fail every test that they are in.
	bad []uint32
	// disturb, unless nil, may change a node's answer.
	disturb func(node uint32, answer *apiv1.PairAnswer)
}

func newSearchRig(t *testing.T, size int, policy *apiv1.RecoveryPolicy, bad ...uint32) *searchRig {
	r := &searchRig{remedyRig: newRemedyRig(t, level.Max, size, policy), bad: bad}
	settings := proto.CloneOf(r.m.s.Settings())
	settings.HealthChecks = []*apiv1.HealthCheck{pairCheck("pair")}
	r.configureSettings(settings)
	return r
}

// beginSearch returns a rig whose job has hung twice.
func beginSearch(t *testing.T, size int, bad ...uint32) *searchRig {
	r := newSearchRig(t, size, &apiv1.RecoveryPolicy{}, bad...)
	r.hang()
	r.finish()
	if r.hang(); r.attempt().PairSearch == nil {
		t.Fatalf("a hang that has returned is not searched for: %s", text(r.attempt()))
	}
	return r
}

// hang runs an attempt in which the stacks of some nodes stand out.
func (r *searchRig) hang(odd ...uint32) {
	r.reportStep(r.launch() + 1)
	r.wait(60)
	r.report(r.nodes()[0], r.job, r.attempt().Fence, &logv1.Hung{SilentS: 60})
	for _, node := range r.nodes() {
		stack := &apiv1.Stack{Frames: fmt.Sprint(slices.Contains(odd, node)), Processes: 1}
		r.report(node, r.job, r.attempt().Fence, &logv1.HangInspected{Number: r.attempt().Hang.Number, Stacks: []*apiv1.Stack{stack}})
	}
}

// playRound takes the state through a snapshot, as a new leader may, and has the nodes answer twice, as journals may.
func (r *searchRig) playRound() {
	r.restore()
	r.check()
	a := r.attempt()
	for _, node := range a.PairSearch.Unanswered {
		answer := &apiv1.PairAnswer{Round: a.PairSearch.Round, Result: apiv1.PairAnswer_RESULT_PASSED}
		for _, test := range a.PairSearch.Running {
			isBad := slices.Contains(r.bad, test.First) || slices.Contains(r.bad, test.Second)
			if isBad && (node == test.First || node == test.Second) {
				answer.Result, answer.Message = apiv1.PairAnswer_RESULT_FAILED, "no link"
			}
		}
		if r.disturb != nil {
			r.disturb(node, answer)
		}
		r.report(node, r.job, a.Fence, answer)
		r.report(node, r.job, a.Fence, answer)
	}
	if s := r.attempt().PairSearch; s != nil && s.Round == a.PairSearch.Round {
		r.ms = (a.Diagnosis.Deadline.Seconds + 1) * 1000
		r.must(member, &logv1.ReviewAttempt{JobId: r.job, Attempt: a.Number})
	}
}

func (r *searchRig) finish() *apiv1.Diagnosis {
	for rounds := 0; r.attempt().PairSearch != nil; rounds++ {
		if r.playRound(); rounds > 5 {
			r.t.Fatalf("the search does not end: %s", text(r.attempt()))
		}
	}
	r.reapEverywhere(r.job)
	return r.attempt().Diagnosis
}

func (r *searchRig) wantResult(blamed, words string) {
	r.t.Helper()
	d := r.finish()
	hasWords := slices.ContainsFunc(d.Evidence, func(e *apiv1.Evidence) bool { return strings.Contains(e.Message, words) })
	if strings.Join(d.BlamedNodes, " ") != blamed || !hasWords || d.Action != actionInPlace {
		r.t.Errorf("want %q blamed, and %q: %s", blamed, words, text(d))
	}
}

// hangUntilHeld returns the numbers of the attempts that were searched.
func (r *searchRig) hangUntilHeld(beforeSearch func()) (searched []uint32) {
	for r.status(r.job).Held == 0 {
		if r.hang(); r.attempt().Number > 10 {
			r.t.Fatal("the job is never held")
		}
		if r.attempt().PairSearch != nil {
			searched = append(searched, r.attempt().Number)
			beforeSearch()
		}
		r.finish()
	}
	return searched
}

func TestAPairSearchFindsOneBadNodeWhereverItIs(t *testing.T) {
	for size := 3; size <= 7; size++ {
		for bad := range uint32(size) {
			r, name := beginSearch(t, size, bad+1), fmt.Sprint("n", bad+1)
			r.wantResult(name, "node "+name+" failed the pair check with")
			if kept := len(r.attempt().Kept); kept != size-1 {
				t.Errorf("the job keeps %d of %d nodes", kept, size)
			}
			r.wantCharged()
			r.launch()
			r.trainTo(100)
			r.wantCharged(name)
		}
	}
}

func TestACollectiveThatKeepsTimingOutGetsAPairSearch(t *testing.T) {
	r := newSearchRig(t, 4, &apiv1.RecoveryPolicy{}, 3)
	timeOut := func() {
		r.reportStep(r.launch() + 1)
		r.report(1, r.job, r.attempt().Fence, &logv1.StepEnded{
			StepId: BatchStep, Exits: exits(0, 1, 1, 0), FirstFailure: &apiv1.FailedTask{Code: 1, FollowsPeer: true},
			FirstError: &apiv1.ProgramError{
				Kind: apiv1.ErrorKind_ERROR_KIND_TIMEOUT, Name: "TIMEOUT", Text: "timed out", NodeCount: 1, TaskFailed: true, Time: r.m.s.Now(),
			},
		})
	}
	timeOut()
	r.finish()
	timeOut()
	r.wantResult("n3", "no link")
}

func TestAPairSearchBlamesNoSoundNode(t *testing.T) {
	const failed, unknown = apiv1.PairAnswer_RESULT_FAILED, apiv1.PairAnswer_RESULT_UNKNOWN
	// inRound changes the answers of some nodes in one round, or in all if that is 0.
	inRound := func(round uint32, change *apiv1.PairAnswer, nodes ...uint32) func(uint32, *apiv1.PairAnswer) {
		return func(node uint32, answer *apiv1.PairAnswer) {
			if answer.Round > 0 && (round == 0 || answer.Round == round) && slices.Contains(nodes, node) {
				proto.Merge(answer, change)
			}
		}
	}
	all, n4 := []uint32{1, 2, 3, 4, 5, 6, 7, 8}, []uint32{4}
	late := &apiv1.PairAnswer{Result: failed, StartTime: &timestamppb.Timestamp{Seconds: 70}}
	for name, c := range map[string]struct {
		bad           []uint32
		disturb       func(uint32, *apiv1.PairAnswer)
		blamed, words string
	}{
		"two bad neighbours":        {[]uint32{3, 4}, nil, "n3 n4", "n[3-4] failed with two partners"},
		"most pairs fail":           {[]uint32{1, 3, 5}, nil, "", "most pairs"},
		"half of the nodes fail":    {all[:4], nil, "", "n[1-4] did not pass"},
		"one test fails by chance":  {nil, inRound(1, &apiv1.PairAnswer{Result: failed}, 3), "", "passed with other partners"},
		"the fabric fails later":    {n4, inRound(2, &apiv1.PairAnswer{Result: failed}, all...), "n4", "no link"},
		"the partner starts late":   {n4, inRound(2, late, 3), "n4", "no link"},
		"the partner is restarted":  {n4, inRound(2, &apiv1.PairAnswer{Result: unknown}, 3), "n4", "no link"},
		"the partner never answers": {n4, inRound(0, &apiv1.PairAnswer{Round: 99}, 3), "n4", "no link"},
		"the program is missing":    {n4, inRound(0, &apiv1.PairAnswer{Result: unknown, Message: "no file"}, all...), "", "no file"},
	} {
		t.Run(name, func(t *testing.T) {
			r := beginSearch(t, 8, c.bad...)
			r.disturb = c.disturb
			r.wantResult(c.blamed, c.words)
		})
	}
	beginSearch(t, 2, 1).wantResult("", "n[1-2] did not pass")
}

func TestPairSearchesDoNotKeepAJobFromItsHold(t *testing.T) {
	r := newSearchRig(t, 4, &apiv1.RecoveryPolicy{})
	searched := r.hangUntilHeld(func() {})
	if s := r.status(r.job); !slices.Equal(searched, []uint32{2, s.Attempt}) || !strings.Contains(s.Sentence, "all passed") {
		t.Errorf("a deadlock was searched for in the attempts %v: %s", searched, text(s))
	}

	r = newSearchRig(t, 4, &apiv1.RecoveryPolicy{})
	if searched = r.hangUntilHeld(func() { r.bad = r.nodes()[:1] }); len(searched) != 3 {
		t.Errorf("with a new culprit each time, the attempts %v were searched", searched)
	}
	r.wantCharged()
}

func TestAHoldSaysThatNoPairSearchIsConfigured(t *testing.T) {
	for _, at := range []uint32{level.PairSearches - 1, level.Max} {
		r := &searchRig{remedyRig: newRemedyRig(t, at, 4, &apiv1.RecoveryPolicy{})}
		r.hangUntilHeld(func() { t.Error("there is a search without a check") })
		if got := r.status(r.job).Sentence; strings.Contains(got, "in_pairs") != (at == level.Max) {
			t.Errorf("at level %d: %s", at, got)
		}
	}
}

func TestNoPairSearchRunsWhereItCannotHelp(t *testing.T) {
	holds := []*apiv1.RecoveryRule{{Failure: classHang, Action: actionHold}}
	for name, r := range map[string]*searchRig{
		"a rule to hold": newSearchRig(t, 4, &apiv1.RecoveryPolicy{Rules: holds}),
		"one node":       newSearchRig(t, 1, &apiv1.RecoveryPolicy{}),
	} {
		r.hangUntilHeld(func() { t.Errorf("a job with %s is searched", name) })
	}

	r := newSearchRig(t, 8, &apiv1.RecoveryPolicy{})
	r.hang()
	r.finish()
	if r.hang(5); r.attempt().PairSearch != nil {
		t.Error("a hang whose stacks show the culprit is searched")
	}

	r = newSearchRig(t, 4, &apiv1.RecoveryPolicy{})
	if r.failStarts(10); !Ended(r.status(r.job).State) || strings.Contains(r.attempt().Diagnosis.ActionMessage, "pairs") {
		t.Errorf("after crashes the job is %s", text(r.status(r.job)))
	}
}

func TestAPairSearchYieldsToOtherEvents(t *testing.T) {
	for name, c := range map[string]struct {
		event  func(*searchRig)
		blamed []string
	}{
		"a cancellation": {func(r *searchRig) { r.must(alice, &logv1.CancelJobs{JobIds: []uint32{r.job}}) }, nil},
		"a dead node":    {func(r *searchRig) { r.must(member, &logv1.LoseNode{Node: 1, Epoch: 1, Sentence: "silent"}) }, []string{"n1"}},
		"a reboot":       {func(r *searchRig) { r.bootNode("n1", "second") }, []string{"n1"}},
		"a failed check": {func(r *searchRig) { r.reportChecks(1, deadLink()); r.playRound() }, []string{"n1"}},
	} {
		r := beginSearch(t, 6, 4)
		r.playRound()
		if c.event(r); r.attempt().PairSearch != nil {
			t.Fatalf("the search goes on after %s", name)
		}
		for node := uint32(6); node > 0; node-- {
			r.report(node, r.job, r.attempt().Fence, &logv1.AttemptReaped{})
		}
		if d := r.finish(); !slices.Equal(d.BlamedNodes, c.blamed) || r.status(r.job).Completing {
			t.Errorf("after %s: %s", name, text(r.attempt()))
		}
	}
}

func TestAPairSearchGoesOnWithoutOlderAgents(t *testing.T) {
	r := beginSearch(t, 6, 4)
	r.report(1, r.job, r.attempt().Fence, &logv1.AttemptReaped{})
	r.wantResult("n4", "5 nodes were tested")
}

func TestAPairSearchHasOneCheckWithoutConditions(t *testing.T) {
	r := newSearchRig(t, 1, &apiv1.RecoveryPolicy{})
	periodic := pairCheck("a")
	periodic.Times = append(periodic.Times, apiv1.CheckTime_CHECK_TIME_PERIODIC)
	for _, checks := range [][]*apiv1.HealthCheck{{pairCheck("a"), pairCheck("b")}, {periodic}} {
		configuration := testConfiguration()
		configuration.Settings = &apiv1.Settings{HealthChecks: checks}
		if got := r.do(member, &logv1.Configure{Configuration: configuration}).Refusal; !strings.Contains(got.GetSentence(), "in pairs") {
			t.Errorf("%v: %v", checks, got)
		}
	}
}
