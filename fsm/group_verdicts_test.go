package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/judge"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// judgedGroups plays a script with three replica groups of one node. Group 0 is the one that saves.
type judgedGroups struct {
	*judgedRun
	steps    [3]*apiv1.Step
	trainers [3]*apiv1.TrainingProcess
	// lastError is that in the script's output; it may be nil.
	lastError *apiv1.ProgramError
}

func withGroups(spec *apiv1.JobSpec) {
	spec.Recovery.GroupSize, spec.Recovery.Trainings = 1, apiv1.Trainings_TRAININGS_STAGES
}

func (s *scriptRun) startGroup(index, restarts uint32) *apiv1.Step {
	id := s.must(alice, &logv1.CreateStep{JobId: s.job, Spec: &apiv1.StepSpec{
		Args: []string{"train"}, WorkDir: "/", Group: &apiv1.StepGroup{Index: index, Restarts: restarts},
		Resources: &apiv1.ResourceRequest{NodesMin: 1},
	}}).StepId
	s.must(member, &logv1.StartStep{JobId: s.job, StepId: id, Fence: s.fence, Prepared: prepared(s.m.s.Step(s.job, s.fence.Attempt, id).Placement)})
	return s.m.s.Step(s.job, s.fence.Attempt, id)
}

func (g *judgedGroups) start(index, restarts uint32) {
	g.processes++
	g.steps[index] = g.startGroup(index, restarts)
	g.trainers[index] = &apiv1.TrainingProcess{Id: uint64(g.processes), Pid: g.processes, StepId: g.steps[index].Id, StartTime: g.stamp()}
}

// play takes "srun", "stage [GROUP]", "requeue", "error", "saves DIRECTORY STEP", "restarts GROUP", or "END GROUP [STEP[/TOTAL]]".
// Only the end "crashed" fails the group's step.
func (g *judgedGroups) play(event string) {
	var verb, subject string
	var last, total uint64
	_, _ = fmt.Sscanf(event, "%s %s %d/%d", &verb, &subject, &last, &total) // The end may be missing.
	g.ms += 10_000
	switch verb {
	case "srun":
		for index := range uint32(3) {
			g.start(index, 0)
		}
	case "saves":
		g.trainers[0].Directory = checkpoint.HashDirectory("/out/" + subject + "/any")
		g.tell(g.trainers[0])
		g.save("/out/"+subject, last)
	case "stage": // One trainer crashes, or all do, and the steps go on.
		for index, p := range g.trainers {
			if p.Reached = (&apiv1.TrainingEnd{LoggedStep: 15}); subject != "" && subject != fmt.Sprint(index) {
				g.report(uint32(index+1), g.job, g.fence, p)
				continue
			}
			p.EndTime, p.Exit = g.stamp(), processExits["crashed"]
			g.report(uint32(index+1), g.job, g.fence, p)
			g.trainers[index] = &apiv1.TrainingProcess{Id: p.Id + 100, Pid: p.Pid + 100, StepId: p.StepId, StartTime: g.stamp()}
		}
	case "error": // It is the script's own, and ends its output.
		g.lastError = g.raised("OTHER_BUG")
		g.lastError.EndsOutput = true
	case "requeue":
		g.requeueItself()
	case "restarts":
		index := uint32(subject[0] - '0')
		g.start(index, g.steps[index].Spec.Group.Restarts+1)
	default:
		g.end(uint32(subject[0]-'0'), verb, &apiv1.TrainingEnd{Step: last, LoggedStep: last, TotalSteps: total})
	}
}

func (g *judgedGroups) end(index uint32, how string, reached *apiv1.TrainingEnd) {
	p, end := g.trainers[index], &logv1.StepEnded{StepId: g.steps[index].Id, Exits: exits(0, 1, 0, 0)}
	p.Reached, p.LastSignTime, p.EndTime, p.Exit = reached, g.stamp(), g.stamp(), processExits[how]
	if how == "terminated" {
		p.Exit = &apiv1.TaskExit{Signal: 15}
	}
	if reached.Step > 0 {
		g.report(index+1, g.job, g.fence, p)
	}
	if end.ElapsedMs = uint64(g.ms); how == "crashed" {
		end.Exits, end.FirstError, g.lastError = exits(0, 1, 1, 0), g.raised("BUG"), g.raised("BUG")
		g.lastError.EndsOutput = true
	}
	g.report(index+1, g.job, g.fence, end)
	g.reportChecks(index + 1)
}

// playAttempt returns the job's state, or EARLY if a verdict has not waited for the script's end. The script exits with 0.
func (g *judgedGroups) playAttempt(events string) (outcome string) {
	g.ms, g.lastError = g.ms+100_000, nil
	g.fence = g.rig.start(g.job, g.placement(0xff, 0xf, 1, 2, 3))
	for event := range strings.SplitSeq("srun, "+events, ", ") {
		if g.play(event); judge.MayActEarly(g.check(), g.attempt()) && g.judge() && g.hasEnded() {
			outcome = "EARLY "
			break
		}
	}
	end := &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 0, 0), FirstError: g.lastError}
	if g.tell(end); g.attempt().AwaitsVerdict {
		g.judge()
	}
	if g.reapEverywhere(g.job); g.attempt().AwaitsVerdict {
		g.judge()
	}
	return outcome + strings.Join(append([]string{g.outcome()}, g.listSkipped()...), " ")
}

func startJudgedGroups(t *testing.T) *judgedGroups {
	r := newRig(t)
	r.bootAt(level.Verdicts)
	for i := range 3 {
		r.join(fmt.Sprint("n", i+1), 8, 4)
	}
	spec := batchSpec()
	spec.Resources, spec.Recovery = &apiv1.ResourceRequest{NodesMin: 3}, &apiv1.RecoveryPolicy{AutoResume: new(true)}
	spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/out"}}
	withGroups(spec)
	return &judgedGroups{judgedRun: &judgedRun{scriptRun: &scriptRun{rig: r, job: r.submit(alice, spec)}}}
}

func TestReplicaGroupsAreJudgedAsOneTraining(t *testing.T) {
	t.Parallel()
	const finish, idle = "saves a 40, ok 0 40, ok 1 40, ok 2 40: COMPLETED", "ok 0, ok 1, ok 2: COMPLETED"
	for name, attempts := range map[string][]string{
		"undisturbed":                     {finish},
		"a group restarts":                {"saves a 10, crashed 1 15/40, restarts 1, " + finish},
		"the saver restarts":              {"saves a 10, crashed 0 15, restarts 0, " + finish},
		"a group crashes at its start":    {"crashed 1, restarts 1, " + finish},
		"a group stays down":              {"saves a 10, crashed 1 15/40, saves a 40, ok 0 40, ok 2 40: COMPLETED"},
		"an error follows its restart":    {"saves a 10, crashed 1 15, restarts 1, saves a 40, ok 0 40, ok 1 40, ok 2 40, error: PENDING"},
		"it stays down, and none saves":   {"crashed 1 15/40, ok 0 40/40, ok 2 40/40: COMPLETED"},
		"the saver stays down":            {"saves a 10, crashed 0 15, ok 1 40, ok 2 40: PENDING", finish},
		"all crash":                       {"saves a 10, crashed 0 15, crashed 1 15, crashed 2 15: PENDING", finish},
		"all are killed behind a pipe":    {"saves a 10, killed 0 15, killed 1 15, killed 2 15: PENDING", finish},
		"one is, short of its total":      {"saves a 10, killed 1 15/40: EARLY PENDING", finish},
		"one is terminated":               {"saves a 10, terminated 1 15/40: EARLY PENDING", finish},
		"one is, and the others save":     {"saves a 10, killed 1 15, saves a 20: EARLY PENDING", finish},
		"one is, after the last save":     {"saves a 40, killed 1 40, ok 0 40, ok 2 40: PENDING", idle},
		"one is, and the total is saved":  {"saves a 40, killed 1 40/40, ok 0 40/40, ok 2 40/40: COMPLETED"},
		"the script tries again":          {"saves a 10, killed 0 15, killed 1 15, killed 2 15/40, srun, " + finish},
		"the second stage crashes":        {"ok 0 40, ok 1 40, ok 2 40, srun, crashed 0 15, crashed 1 15, crashed 2 15: PENDING"},
		"a group misses the first stage":  {"saves a 10, crashed 1 15, saves a 40, ok 0 40, ok 2 40, srun, saves b 10, ok 0 10, ok 1 10, ok 2 10: COMPLETED"},
		"stages share a step":             {"saves a 10, stage, saves b 5: EARLY PENDING b/step-5"},
		"one group goes on alone":         {"saves a 10, stage 0, saves b 5: EARLY PENDING b/step-5"},
		"all groups miss the first stage": {"saves a 10, crashed 0 15, crashed 1 15, crashed 2 15, srun, saves b 5: EARLY PENDING b/step-5"},
	} {
		g := startJudgedGroups(t)
		for _, attempt := range attempts {
			events, want, _ := strings.Cut(attempt, ": ")
			if got := g.playAttempt(events); got != want {
				t.Errorf("%s: after %q the job is %s: %s", name, attempt, got, g.attempt().EndSentence)
				break
			}
		}
	}
}

func TestAGroupDoesNotRestartAloneFromASaveThatItMayHaveTorn(t *testing.T) {
	t.Parallel()
	for events, want := range map[string]apiv1.RecoveryAction{"ok 1 40": actionInPlace, "ok 1 40, ok 2 40": actionFail} {
		g := startJudgedGroups(t)
		g.playAttempt("saves a 30, " + events + ", crashed 0 40")
		if d := g.check().Step(g.job, 1, 0).Diagnosis; d.GetAction() != want {
			t.Errorf("after %s the diagnosis is %s", events, text(d))
		}
	}
}

func TestTheJobRestartsIfTheGroupThatSavesCannotStartAgain(t *testing.T) {
	t.Parallel()
	for group, want := range []apiv1.RecoveryAction{actionFail, actionInPlace} {
		g := startJudgedGroups(t)
		g.playAttempt(fmt.Sprintf("saves a 10, crashed %d 20, restarts %[1]d, crashed %[1]d", group))
		if d := g.check().Step(g.job, 1, 3).Diagnosis; d.GetAction() != want || group == 0 && len(d.BlamedNodes) > 0 {
			t.Errorf("the diagnosis of group %d is %s", group, text(d))
		}
	}
}

func TestGroupsThatCrashAreDiagnosedAlthoughTheirScriptRequeuesTheJob(t *testing.T) {
	t.Parallel()
	g := startJudgedGroups(t)
	if g.playAttempt("crashed 0, crashed 1, crashed 2, requeue"); g.attempt().Diagnosis.GetFailure() != classUserCode {
		t.Errorf("the attempt is %s", text(g.attempt()))
	}
}

func TestARestartedGroupThatHangsIsNotTakenForAFinishedTraining(t *testing.T) {
	t.Parallel()
	for restarts, hangs := range []bool{false, true} {
		w := startWatchedRun(t, withGroups)
		w.train(5 * minuteS)
		w.startGroup(1, uint32(restarts))
		if w.play(activity{hasExited: true}, hourS); (w.attempt().Failure == classHang) != hangs {
			t.Errorf("after %d restarts the watch is %s", restarts, text(w.attempt().Watch))
		}
	}
}
