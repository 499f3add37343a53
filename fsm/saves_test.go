package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// enterSaves takes words of the form "NAME@STEP" below /out. Letters after the step mean committed, unknown, weights only, described,
// gone, and that the files are those of the path's entry.
func (s *scriptRun) enterSaves(words string) {
	s.t.Helper()
	for word := range strings.FieldsSeq(words) {
		name, marks, _ := strings.Cut(word, "@")
		has := func(mark string) bool { return strings.Contains(marks, mark) }
		c := s.sampled(apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_UNSPECIFIED, 0)
		_, _ = fmt.Sscanf(marks, "%d", &c.Step)
		c.Path, c.WeightsOnly, c.Pruned = "/out/"+name, has("w"), has("g")
		if at := recovery.Find(s.m.s.Ledger(s.job), c.Path); has("s") {
			c.ManifestHash = s.m.s.Ledger(s.job)[at].ManifestHash
		}
		if has("u") {
			c.Verdict = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN
		}
		if has("d") {
			c.Format = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DESCRIBED
		}
		if has("c") {
			c.JobId, c.Fence = s.job, s.fence
			s.must(alice, &logv1.CommitCheckpoint{Checkpoint: c})
		} else {
			s.tell(&logv1.CheckpointSeen{Checkpoint: c})
		}
	}
}

func describeSaves(marker string) func(*apiv1.JobSpec) {
	return func(spec *apiv1.JobSpec) { spec.Checkpoint.Layout = &apiv1.SaveLayout{Name: "v{step}", Marker: marker} }
}

func isPartialSave(c *apiv1.Checkpoint) bool {
	return c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL
}

func TestTheSaveAfterTheLastCommitCountsAsTorn(t *testing.T) {
	plain := func(*apiv1.JobSpec) {}
	for _, c := range []struct {
		name        string
		level       uint32
		layout      func(*apiv1.JobSpec)
		saves, torn string
	}{
		{"killed in a save", level.Max, plain, "step1@1c step2@2c step3@3u", "3"},
		{"released", level.UncommittedSaves - 1, plain, "step1@1c step2@2c step3@3u", ""},
		{"committed late", level.Max, plain, "step1@1c step2@2u step2@2c", ""},
		{"commits have stopped", level.Max, plain, "step1@1c step2@2u step3@3u step4@4u", "2"},
		{"one commit at a notice", level.Max, plain, "step1@1u step2@2c step3@3u", ""},
		{"the commit is gone", level.Max, plain, "step1@1c step2@2c other@9c step2@2gs step3@3u", ""},
		{"another series", level.Max, plain, "step1@1c ema/step2@2u", ""},
		{"known to be complete", level.Max, plain, "step1@1c step2@2", ""},
		{"described", level.Max, describeSaves(""), "v1@1c v2@2d", "2"},
		{"described, with its marker", level.Max, describeSaves("DONE"), "v1@1c v2@2d", ""},
		{"described, without commits", level.Max, describeSaves(""), "v1@1d v2@2d", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := startScript(t, c.level, c.layout)
			s.enterSaves(c.saves)
			s.expectSteps(c.torn, isPartialSave)
		})
	}
}

func TestATornSaveIsEnteredAtThePathOfACommitThatIsSetAside(t *testing.T) {
	s := startScript(t, level.Max)
	s.enterSaves("step1@1c step2@2c")
	moved := &apiv1.Checkpoint{Path: "/out/step2", ManifestHash: s.m.s.Ledger(s.job)[1].ManifestHash, AsidePath: "/aside"}
	s.tell(&logv1.CheckpointSeen{Moved: true, Checkpoint: moved})
	s.enterSaves("step2@2u")
	s.expectSteps("2", func(c *apiv1.Checkpoint) bool { return isPartialSave(c) && len(c.EarlierSaves) == 1 })
}

func TestCommitsAndScansOfADescribedLayoutAreOneSeries(t *testing.T) {
	s := startScript(t, level.Max, describeSaves("DONE"))
	s.enterSaves("v1@1c v2@2d v3@3c")
	if old := checkpoint.Prunable(s.m.s.Ledger(s.job), 1); len(old) != 2 {
		t.Errorf("retention removes %v", old)
	}
}

func TestABadLayoutRefusesItsJob(t *testing.T) {
	r, layout, out := twoNodes(t), &apiv1.SaveLayout{Name: "v{step}"}, []string{"/out"}
	for want, options := range map[string]*apiv1.CheckpointOptions{
		"exactly once":        {Directories: out, Layout: &apiv1.SaveLayout{Name: "v*"}},
		"--checkpoint-dir":    {Layout: layout},
		"--checkpoint-format": {Directories: out, Layout: layout, Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_ORBAX},
		"needs a layout":      {Directories: out, Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DESCRIBED},
	} {
		spec := batchSpec()
		spec.Checkpoint = options
		if got := r.do(alice, submissionOf(spec, script)).Submitted[0].Refusal; !strings.Contains(got.GetSentence(), want) {
			t.Errorf("got %v, want %q", got, want)
		}
	}
}

func TestAFullStateNeedsNoExportBesideIt(t *testing.T) {
	const exports = "model_step1.safetensors@1w %[1]s1.pt@1 model_step2.safetensors@2w %[1]s2.pt@2 %[1]s3.pt@3"
	for _, c := range []struct {
		level           uint32
		state, excluded string
	}{
		{level.Max, "ckpt_step", ""}, {level.OptionalExports - 1, "ckpt_step", "3"},
		{level.Max, "optimizer_step", "3"}, {level.Max, "optim/step", "3"},
	} {
		s := startScript(t, c.level)
		s.enterSaves(fmt.Sprintf(exports, c.state))
		s.expectSteps(c.excluded, (*apiv1.Checkpoint).GetExcluded)
	}
}

func TestTheLedgerLearnsThatItsNewestSaveIsGone(t *testing.T) {
	for _, c := range []struct {
		name        string
		level       uint32
		saves, gone string
	}{
		{"deleted", level.Max, "step1@1", "1"},
		{"released", level.VanishedSaves - 1, "step1@1", ""},
		{"saved again", level.Max, "step1@1 step1@2", ""},
		{"committed", level.Max, "step1@1 step1@1cs", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := startScript(t, c.level)
			first, later, _ := strings.Cut(c.saves, " ")
			s.enterSaves(first)
			gone := &apiv1.Checkpoint{Path: "/out/step1", ManifestHash: s.m.s.Ledger(s.job)[0].ManifestHash, Pruned: true}
			s.enterSaves(later)
			n, event := s.m.s.Node(1), &logv1.TaskReport_CheckpointSeen{CheckpointSeen: &logv1.CheckpointSeen{Checkpoint: gone}}
			s.do(agentOf(n.Spec.Name), &logv1.ReportTasks{Node: 1, Epoch: n.Epoch, Instance: n.Instance, Reports: []*logv1.TaskReport{
				{JournalId: 1, JobId: s.job, Fence: s.fence, Event: event},
			}})
			s.expectSteps(c.gone, (*apiv1.Checkpoint).GetPruned)
		})
	}
}

func TestEachStepIsEvaluatedOnceByItsModel(t *testing.T) {
	for _, c := range []struct {
		name        string
		level       uint32
		saves, want string
	}{
		{"converted", level.Max, "step1@1 step2@2 step1-hf@1w step1@1gs step3@3 step1-hf-hf@1w", "step1 step2 step3"},
		{"converted, as released", level.EvaluatedModels - 1, "step1@1 step2@2 step1-hf@1w", "step1 step2 step1-hf"},
		{"a second training", level.Max, "a/step1@1 a/step2@2 b/step1@1w", "a/step1 a/step2 b/step1"},
		{"the model first", level.Max, "model_step1.pt@1u optimizer_step1.pt@1", "model_step1.pt"},
		{"the model last", level.Max, "1/optim@1 1/model@1w 2/optim@2 2/model@2w", "1/model 2/model"},
		{"the model, as released", level.EvaluatedModels - 1, "model_step1.pt@1u optimizer_step1.pt@1", "optimizer_step1.pt"},
		{"no model", level.Max, "optim_step1.pt@1 optim_step2.pt@2", "optim_step1.pt optim_step2.pt"},
	} {
		s := startScript(t, c.level, func(spec *apiv1.JobSpec) { spec.Evaluation = &apiv1.EvaluationOptions{Job: batchSpec(), Backlog: 8} })
		s.enterSaves(c.saves)
		var paths []string
		for job := range s.check().Jobs(s.job + 1) {
			_, rest, _ := strings.Cut(s.outputs(job.Spec.EnvironmentBlob), "MUSTER_EVALUATE_PATH=/out/")
			paths = append(paths, strings.Split(rest, "\x00")[0])
		}
		if got := strings.Join(paths, " "); got != c.want {
			t.Errorf("%s: evaluated %q, want %q", c.name, got, c.want)
		}
	}
}

func TestWeightsThatAnEvaluationSavesElsewhereAreNotEvaluated(t *testing.T) {
	s := startEvaluated(t, 0, 0)
	s.enterSaves("step1@1 step2@2")
	s.start(2, s.placement(1, 0, 2))
	s.enterSaves("exports/step1@1w")
	s.expectEvaluations("1 2", 0)
}
