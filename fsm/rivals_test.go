package fsm

import (
	"cmp"
	"fmt"
	"path"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// startNeighbor runs another job on the second node.
func (r *rig) startNeighbor(who *apiv1.Principal, directories ...string) {
	spec := runSpec()
	if len(directories) > 0 {
		spec.Checkpoint = &apiv1.CheckpointOptions{Directories: directories}
	}
	r.start(r.submit(who, spec), r.placement(1, 0, 2))
}

// scanWithEvidence reports saves below /out, each written as SERIES-STEP[:EVIDENCE]. A leading ! makes one partial.
func (s *scriptRun) scanWithEvidence(saves string) {
	for word := range strings.FieldsSeq(saves) {
		word, isPartial := strings.CutPrefix(word, "!")
		name, evidence, _ := strings.Cut(word, ":")
		step, _ := strconv.ParseUint(name[strings.LastIndex(name, "-")+1:], 10, 64)
		s.ms += 60_000
		c := s.savedNow("", step)
		c.Path, c.ModifyTime, c.ManifestHash = "/out/"+name, s.stamp(), hashOf(fmt.Append(nil, s.ms))
		c.WriteEvidence = apiv1.WriteEvidence(apiv1.WriteEvidence_value["WRITE_EVIDENCE_"+evidence])
		if isPartial {
			c.Verdict = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL
		}
		s.tell(&logv1.CheckpointSeen{Checkpoint: c})
	}
}

// listOwn returns the saves that Muster may move or delete for the job.
func (s *scriptRun) listOwn() string {
	var own []string
	for _, c := range s.check().Ledger(s.job) {
		if c.Origin == apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN {
			own = append(own, strings.TrimPrefix(c.Path, "/out/"))
		}
	}
	return strings.Join(own, " ")
}

// describeStart returns "held", or the save from which the last attempt has started.
func (s *scriptRun) describeStart() string {
	if s.attempt().LackedCheckpoint {
		return "held"
	}
	return strings.TrimPrefix(s.attempt().Resume.GetPath(), "/out/")
}

func TestAJobGetsOnlyItsOwnSavesBesideAnotherJob(t *testing.T) {
	for name, c := range map[string]struct {
		// start and own are for a neighbor that declares no directory. startIfDeclared is for one that declares the same, if it differs.
		saves, start, own, startIfDeclared string
	}{
		"the neighbor's are newer": {
			saves: "a/step-10:ENOUGH b/step-40:NONE a/step-20:ENOUGH b/step-50:NONE !b/step-60", start: "a/step-20", own: "a/step-10 a/step-20",
		},
		"the job is told where to save": {
			saves: "b/step-40:CONTESTED a/step-20:SEEN b/step-50:CONTESTED", start: "a/step-20", own: "a/step-20",
		},
		"the neighbor saves twice as often": {
			saves: "b/step-10:NEARBY a/step-10:CONTESTED b/step-20:CONTESTED b/step-30:NEARBY", start: "a/step-10", own: "a/step-10",
		},
		"both save in one directory": {
			saves: "wide_step-40:NEARBY deep_step-20:ENOUGH wide_step-50:NEARBY", start: "deep_step-20", own: "deep_step-20",
		},
		"one save of several matches by chance": {saves: "b/step-10 b/step-20 b/step-30:NEARBY", start: "held"},
		"only the neighbor has saved":           {saves: "b/step-40:NONE b/step-50"},
		"both save at the same moments":         {saves: "a/step-10:CONTESTED b/step-20:CONTESTED", start: "held"},
		"a lost node has left no evidence":      {saves: "a/step-10 b/step-20", start: "held"},
		"a later stage has no evidence":         {saves: "pre/step-10:SEEN sft/step-5", start: "held", own: "pre/step-10"},

		"the neighbor saves elsewhere": {
			saves: "a/step-10:ENOUGH a/step-20 !a/step-30", start: "a/step-20", own: "a/step-10 a/step-20 a/step-30",
		},
		"no evidence in the declared directory": {saves: "step-10 step-20", start: "step-20", own: "step-10 step-20"},
		"a directory with the job's id":         {saves: "job-1/step-10", start: "job-1/step-10", own: "job-1/step-10"},
		"two stages": {
			saves: "pre/step-10:ENOUGH sft/step-20:ENOUGH", start: "sft/step-20", own: "pre/step-10 sft/step-20",
		},
		"two parts on a file server with another clock": {
			saves: "a/model_step-10:NEARBY a/optim_step-10:NEARBY", start: "a/optim_step-10", own: "a/model_step-10 a/optim_step-10",
			startIfDeclared: "held",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := startScript(t, level.Max)
			s.startNeighbor(alice)
			s.scanWithEvidence(c.saves)
			s.failAndBegin()
			if start, own := s.describeStart(), s.listOwn(); start != c.start || own != c.own {
				t.Errorf("the job starts from %q and owns %q, want %q and %q", start, own, c.start, c.own)
			}

			s = startScript(t, level.Max)
			s.startNeighbor(alice, "/out")
			s.scanWithEvidence(c.saves)
			s.failAndBegin()
			if start, want := s.describeStart(), cmp.Or(c.startIfDeclared, c.start); start != want {
				t.Errorf("if both declare the directory, the job starts from %q, want %q", start, want)
			}
		})
	}
}

func TestEvidenceCountsOnlyAgainstAJobThatMayHaveSavedThere(t *testing.T) {
	for name, startOther := range map[string]func(*scriptRun){
		"no other job":       func(*scriptRun) {},
		"another user's job": func(s *scriptRun) { s.startNeighbor(bob) },
		"another directory":  func(s *scriptRun) { s.startNeighbor(alice, "/elsewhere") },
	} {
		s := startScript(t, level.Max)
		startOther(s)
		s.scanWithEvidence("a/step-10 b/step-20:NONE")
		if s.failAndBegin(); s.describeStart() != "b/step-20" {
			t.Errorf("with %s the job starts from %q", name, s.describeStart())
		}
	}
}

func TestAJobWhoseWritesCannotBeSeenKeepsItsSavesWhenANeighborStarts(t *testing.T) {
	s := startScript(t, level.Max)
	s.scanWithEvidence("a/step-10:NONE")
	s.startNeighbor(alice)
	s.scanWithEvidence("a/step-20:NONE")
	if s.failAndBegin(); s.describeStart() != "a/step-20" {
		t.Errorf("the job starts from %q", s.describeStart())
	}
}

func TestAJobIsHeldBeforeItGivesUpTheOnlySeriesOfItsDirectory(t *testing.T) {
	s := startScript(t, level.Max)
	s.startNeighbor(alice)
	s.scanWithEvidence("step-10:NONE step-20:NONE")
	if s.failAndBegin(); s.describeStart() != "held" || s.listOwn() != "" {
		t.Errorf("the job starts from %q and owns %q", s.describeStart(), s.listOwn())
	}
}

func TestAJobKeepsItsSavesWhenItMovesToAnotherDirectory(t *testing.T) {
	s := startScript(t, level.Max)
	s.startNeighbor(alice)
	s.scanWithEvidence("step-10:ENOUGH")
	s.exitScript(1)
	s.mustRestart(s.job, &apiv1.RestartRequest{Checkpoint: &apiv1.CheckpointOptions{Directories: []string{"/new"}}})
	if s.begin(); s.describeStart() != "step-10" {
		t.Errorf("the job starts from %q", s.describeStart())
	}
}

func TestAJobThatCrashesAtOnceIsNotHeldForItsNeighborsSaves(t *testing.T) {
	s := startScript(t, level.Max)
	s.startNeighbor(alice)
	s.tell(&logv1.CheckpointSeen{Checkpoint: s.savedNow("/out/b", 10)})
	if s.failAndBegin(); s.describeStart() != "" {
		t.Errorf("the job starts from %q", s.describeStart())
	}
}

func TestANarrowerDirectoryEndsTheHoldForUndecidedSaves(t *testing.T) {
	for _, declared := range [][]string{nil, {"/out"}} {
		s := startScript(t, level.Max)
		s.startNeighbor(alice, declared...)
		s.scanWithEvidence("a/step-10 b/step-20")
		s.failAndBegin()
		s.tell(&logv1.AttemptReaped{})
		s.mustRestart(s.job, &apiv1.RestartRequest{Checkpoint: &apiv1.CheckpointOptions{Directories: []string{"/out/a"}}})
		if s.begin(); s.describeStart() != "a/step-10" {
			t.Errorf("beside a job that declares %v, the job starts from %q", declared, s.describeStart())
		}
	}
}

func TestASecondSubmissionContinuesItsOwnRunBesideAnotherJob(t *testing.T) {
	for _, declared := range [][]string{nil, {"/out"}} {
		first := startScript(t, level.Max)
		first.startNeighbor(alice, declared...)
		first.scanWithEvidence("a/step-10:ENOUGH b/step-40:NONE a/step-20:ENOUGH")
		first.exitScript(0)
		first.ms += 10_000
		found := []*apiv1.Checkpoint{first.savedNow("/out/b", 50)}
		for _, c := range first.check().Ledger(first.job) {
			found = append(found, &apiv1.Checkpoint{Path: c.Path, Step: c.Step, ManifestHash: c.ManifestHash, ModifyTime: c.ModifyTime, Verdict: c.Verdict})
		}

		second := first.submitScript(func(spec *apiv1.JobSpec) { spec.Checkpoint.AcceptOlder = true })
		for _, c := range found {
			second.tell(&logv1.CheckpointSeen{Checkpoint: c})
		}
		candidates := checkpoint.Candidates(second.check().Ledger(second.job), nil)
		if len(candidates) != 2 || path.Dir(candidates[0].Path) != "/out/a" || candidates[0].Step != 20 {
			t.Errorf("beside a job that declares %v, the candidates are %v", declared, candidates)
		}
	}
}

func TestANeighborThatOnlySeesASaveDoesNotShareIt(t *testing.T) {
	for evidence, isShared := range map[string]bool{"NONE": false, "": false, "ENOUGH": true, "SEEN": true} {
		for directory, seesItFirst := range map[string]bool{"a": false, "b": true, "job-1": true} {
			s := startScript(t, level.Max)
			s.startNeighbor(alice, "/out")
			s.ms += 60_000
			saved, neighbor := s.stamp(), s.job+1
			seen := func(evidence string) *logv1.CheckpointSeen {
				c := s.savedNow("", 10)
				c.Path, c.ModifyTime, c.ManifestHash = "/out/"+directory+"/step-10", saved, hashOf(nil)
				c.WriteEvidence = apiv1.WriteEvidence(apiv1.WriteEvidence_value["WRITE_EVIDENCE_"+evidence])
				return &logv1.CheckpointSeen{Checkpoint: c}
			}
			if !seesItFirst {
				s.tell(seen("SEEN"))
			}
			s.report(2, neighbor, s.m.s.Attempt(neighbor, 1).Fence, seen(evidence))
			s.tell(seen("SEEN"))
			if c := s.check().Ledger(s.job)[0]; c.Shared != isShared || !isShared && (c.OtherJobId != 0 || s.listOwn() == "") {
				t.Errorf("with the neighbor's evidence %q, the entry is:\n%s", evidence, text(c))
			}
		}
	}
}

func TestWithoutEvidenceAScriptsWordsClaimNoSave(t *testing.T) {
	for saves, want := range map[string]struct{ own, start string }{
		"a/step-10 a/step-20":      {"", "held"},
		"a/step-10:SEEN a/step-20": {"a/step-10 a/step-20", "a/step-20"},
		"a/step-10:SEEN c/step-20": {"a/step-10", "held"},
		"a/step-10:NONE":           {},
	} {
		for _, script := range []string{"train", "for trial in a c; do train --name $trial; done"} {
			s := startText(t, script)
			s.startNeighbor(alice)
			s.ms += 60_000
			s.scanWithEvidence(saves)
			if s.failAndBegin(); s.listOwn() != want.own || s.describeStart() != want.start {
				t.Errorf("%q with %s: the job owns %q and starts from %q, want %+v", script, saves, s.listOwn(), s.describeStart(), want)
			}
		}
	}
}

func TestAJobIsNotAdvisedToContinueItsNeighborsRun(t *testing.T) {
	for step, isWarned := range map[uint64]bool{40: false, 30: true} {
		s := startScript(t, level.Max)
		s.startNeighbor(alice, "/out")
		s.ms += 60_000
		seen := &logv1.CheckpointSeen{Checkpoint: s.savedNow("/out/b", 40)}
		seen.Checkpoint.WriteEvidence = apiv1.WriteEvidence_WRITE_EVIDENCE_SEEN
		s.report(2, s.job+1, s.m.s.Attempt(s.job+1, 1).Fence, seen)
		s.tell(&logv1.TaskReport_UnusedCheckpointStep{UnusedCheckpointStep: step})
		if a := s.attempt(); (a.UnusedCheckpointStep != nil) != isWarned {
			t.Errorf("beside step %d the attempt is %s", step, text(a))
		}
	}
}

func TestTheLastSaveOfANeighborIsNotFoundForTheJob(t *testing.T) {
	for ranBeside, want := range map[bool]int{true: 0, false: 1} {
		s := startScript(t, level.Max, declareNothing)
		if ranBeside {
			spec := batchSpec()
			declareNothing(spec)
			id := s.submit(alice, spec)
			s.start(id, s.placement(1, 0, 2))
			s.ms += 60_000
			s.must(alice, &logv1.CancelJobs{JobIds: []uint32{id}})
			s.report(2, id, s.m.s.Attempt(id, 1).Fence, &logv1.AttemptReaped{})
		} else {
			s.exitScript(0)
			s = s.submitScript(declareNothing)
		}
		if s.findSave(10); len(s.check().Ledger(s.job)) != want {
			t.Errorf("ran beside: %v; the job has %v", ranBeside, s.check().Ledger(s.job))
		}
	}
}

func TestALateNaNInASharedLogRejectsNoSave(t *testing.T) {
	for neighborsLog, step := range map[string]uint64{"log": 20, "other": 10} {
		s := startScript(t, level.Max, func(spec *apiv1.JobSpec) { spec.StdoutPath = "log" })
		s.save("/out", 10, 20)
		neighbor := batchSpec()
		neighbor.StdoutPath = neighborsLog
		s.start(s.submit(alice, neighbor), s.placement(1, 0, 2))
		s.requeueItself()
		s.divergeAfter(20)
		s.tell(&logv1.AttemptReaped{})
		if s.begin(); s.attempt().Resume.GetStep() != step {
			t.Errorf("beside a job that writes to %s, it resumes from %s", neighborsLog, text(s.attempt().Resume))
		}
	}
}
