package fsm

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestProtectionWarnsOnlyAJobThatOverwritesItsOnlyCheckpoint(t *testing.T) {
	for names, want := range map[string]bool{
		"ckpt.pt ckpt.pt": true, "run-4/checkpoint.pth.tar": true, "resnet50_last.pt": true,
		"ckpt_step100.pt": false, "100/ckpt.pt": false, "hpc_ckpt_1.ckpt": false, "ckpt_4_100.pt": false,
		"step100.pt last.pt": false, "ckpt_a.pt ckpt_b.pt": false,
	} {
		s := startScript(t, level.Max)
		for i, name := range strings.Fields(names) {
			s.saveAs("/out/"+name, uint64(100+i), apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE)
		}
		c := s.protection().Checks[0]
		isWarned := strings.Contains(c.Message, "only checkpoint") && c.Remedy != ""
		if isWarned != want || c.Answer != apiv1.ProtectionCheck_ANSWER_YES {
			t.Errorf("%s: %v", names, c)
		}
	}
}

func TestAHoldPointsToASpareSave(t *testing.T) {
	for want, spoil := range map[string]func(*apiv1.Checkpoint){
		"copy the complete file": func(c *apiv1.Checkpoint) {
			asTorn(c)
			c.Reason = "it is truncated" + checkpoint.SpareNote + "model_best.pth.tar"
		},
		"first look for a copy": func(c *apiv1.Checkpoint) {
			asDiverged(c)
			c.Format = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_SAVE
		},
	} {
		found := startScript(t, level.Max, declareNothing)
		found.findSave(0, spoil)
		if len(found.attempt().Warnings) == 0 { // Only the next attempt is warned of a torn save.
			found.failAndBegin()
		}
		declared := startScript(t, level.Max)
		declared.findSave(0, spoil, func(c *apiv1.Checkpoint) { c.Path, c.FoundDirectory = "/out/ckpt.pt", "" })
		for _, s := range []*scriptRun{found, declared} {
			s.failAndBegin()
			s.tell(&logv1.AttemptReaped{})
			if status := s.status(s.job); !strings.Contains(status.Intervention.GetMessage(), want) {
				t.Errorf("the job is not held with %q: %v", want, status)
			}
		}
	}
}

func TestAJobIsHeldIfThePathThatItLoadsIsVacant(t *testing.T) {
	for _, c := range []struct {
		resumeArgs           []string
		lacksStandIn, isHeld bool
	}{{nil, true, true}, {nil, false, false}, {[]string{"--resume={}"}, true, false}} {
		s := startScript(t, level.Max, func(spec *apiv1.JobSpec) { spec.Checkpoint.ResumeArgs = c.resumeArgs })
		s.save("/out", 10)
		last := s.sampled(apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_UNSPECIFIED, 0)
		last.Path = "/out/last.pt"
		asTorn(last)
		s.tell(&logv1.CheckpointSeen{Checkpoint: last})
		s.tell(&logv1.CheckpointSeen{Moved: true, Checkpoint: &apiv1.Checkpoint{
			Path: last.Path, ManifestHash: last.ManifestHash, AsidePath: "/out/.aside/1", LacksStandIn: c.lacksStandIn,
		}})
		s.failAndBegin()
		if isRunning := s.attempt().State == attemptRunning; isRunning == c.isHeld {
			t.Errorf("%+v: %s", c, text(s.attempt()))
		}
	}
}
