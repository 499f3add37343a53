package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// wording is one way to write a script that runs two trainings in turn.
type wording struct {
	text, command string
	names         [2]string
}

func listWordings() (all []wording) {
	for _, names := range [][2]string{{"pretrain", "sft"}, {"base", "dpo"}, {"adam", "lion"}, {"1e-3", "3e-4"}} {
		for _, command := range []string{"train %s", "python t.py --name %s", "python %s.py"} {
			call := func(name string) string { return "srun " + fmt.Sprintf(command, name) }
			loop := fmt.Sprintf("for m in %s %s; do ", names[0], names[1])
			for _, text := range []string{
				loop + call("$m") + "; done",
				loop + "pip install --break-system-packages x; " + call("$m") + "; done",
				"run() { " + call("$1") + "; }\n" + loop + "run $m; done",
				call(names[0]) + "\n" + call(names[1]),
				"bash second.sh",
				"python drive.py",
			} {
				all = append(all, wording{"#!/bin/bash\n" + text + "\n", command, names})
			}
		}
	}
	return all
}

func (w wording) start(t *testing.T, relation apiv1.Trainings) *scriptRun {
	r := newRig(t)
	r.bootAt(level.Verdicts)
	r.join("n1", 8, 4)
	r.join("n2", 8, 4)
	spec := batchSpec()
	spec.ScriptBlob = hashOf([]byte(w.text))
	spec.Recovery = &apiv1.RecoveryPolicy{AutoResume: new(true), Trainings: relation}
	spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/out"}}
	submitted := r.must(alice, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{blobOf(w.text)}})
	s := &scriptRun{rig: r, job: submitted.Submitted[0].JobId}
	s.begin()
	return s
}

// run plays an attempt. The first training exits with a code, and the second and the script succeed.
func (w wording) run(s *scriptRun, code uint32, firstSaves, secondSaves []uint64) {
	s.train(fmt.Sprintf(w.command, w.names[0]), code, "/out/"+w.names[0], firstSaves...)
	s.train(fmt.Sprintf(w.command, w.names[1]), 0, "/out/"+w.names[1], secondSaves...)
	s.exitScript(0)
}

func TestOnlyTheDeclarationSaysWhetherTrainingsAreStages(t *testing.T) {
	t.Parallel()
	for _, w := range listWordings() {
		stale := []string{w.names[1] + "/step-5", w.names[1] + "/step-10"}
		for relation, want := range map[apiv1.Trainings]struct {
			skipped []string
			end     string
		}{
			apiv1.Trainings_TRAININGS_STAGES:      {stale, "HELD"},
			apiv1.Trainings_TRAININGS_INDEPENDENT: {nil, "COMPLETED"},
		} {
			s := w.start(t, relation)
			if w.run(s, 0, []uint64{10, 20}, []uint64{5, 10}); s.outcome() != "COMPLETED" {
				t.Fatalf("%v, %+v: without a crash the job is %s", relation, w, s.outcome())
			}

			s = w.start(t, relation)
			if w.run(s, 1, []uint64{10, 20}, []uint64{5, 10}); s.outcome() != "PENDING" || !slices.Equal(s.listSkipped(), want.skipped) {
				t.Fatalf("%v, %+v: after one crash the job is %s, and skips %v", relation, w, s.outcome(), s.listSkipped())
			}
			for tries := 0; s.outcome() == "PENDING" && tries < 10; tries++ {
				if s.beginAfterMoves(); want.skipped == nil {
					w.run(s, 1, nil, nil)
				} else {
					w.run(s, 1, nil, []uint64{5, 10})
				}
			}
			namesDeclaration := strings.Contains(s.status(s.job).Sentence, "--trainings=independent")
			if s.outcome() != want.end || namesDeclaration != (want.end == "HELD") {
				t.Fatalf("%v, %+v: after crashes in each attempt the job is %s: %s", relation, w, s.outcome(), s.status(s.job).Sentence)
			}
		}
	}
}

func TestAStageThatCrashesBeforeItsFirstSaveIsNotRepairedByTheNext(t *testing.T) {
	t.Parallel()
	for _, w := range listWordings() {
		s := w.start(t, apiv1.Trainings_TRAININGS_STAGES)
		first := s.srun(fmt.Sprintf(w.command, w.names[0]))
		s.logSteps(1)
		s.exit(first, 1)
		s.train(fmt.Sprintf(w.command, w.names[1]), 0, "/out/"+w.names[1], 5, 10)
		if s.exitScript(0); s.outcome() != "PENDING" || len(s.listSkipped()) != 2 {
			t.Fatalf("%+v: the job is %s, and skips %v", w, s.outcome(), s.listSkipped())
		}
	}
}
