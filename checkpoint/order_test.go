package checkpoint

import (
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// savedInOrder is entriesOf for torch.save files that a job wrote a minute apart. A "|" begins the next attempt.
func savedInOrder(text string) []*apiv1.Checkpoint {
	var ledger []*apiv1.Checkpoint
	for i, attempt := range strings.Split(text, "|") {
		for _, c := range entriesOf(attempt) {
			c.Origin, c.Format = originOwn, apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_SAVE
			c.Fence, c.ModifyTime = &apiv1.Fence{Attempt: uint32(i + 1)}, second(int64(60*len(ledger)))
			ledger = append(ledger, c)
		}
	}
	return ledger
}

func TestTheNewestSaveIsResumedFromAndKeptHoweverItsNameParses(t *testing.T) {
	for _, c := range []struct{ name, ledger, resume, removed string }{
		{"a step for each epoch", "epoch_1_step_400@400 epoch_1_step_500@500 epoch_2_step_100@100 epoch_2_step_200@200",
			"epoch_2_step_200", "epoch_2_step_100 epoch_1_step_400"},
		{"a new epoch in a new attempt", "epoch_1_step_500@500 | epoch_2_step_100@100", "epoch_2_step_100", ""},
		{"beside the best", "epoch_1_step_500@500 best_step_500@500 epoch_2_step_100@100", "epoch_2_step_100", ""},
		{"batches", "epoch_1_batch_100@1 epoch_1_batch_200@1 epoch_2_batch_100@2", "epoch_2_batch_100", ""},
		{"half a step of a later epoch", "m_ep1_step9@9 o_ep1_step9@9 m_ep2_step1@1 o_ep2_step1@1 m_ep2_step2@2", "o_ep2_step1", ""},
		{"an epoch without a label", "m_1_500.pt@500 m_2_100.pt@100", "m_2_100.pt", ""},
		{"thousands", "step900.pt@900 step1k.pt@1 | step1.5k.pt@1", "step1.5k.pt", ""},
		{"millions", "step900k_a.pt@900 step1M_a.pt@1", "step1M_a.pt", ""},
		{"date and time", "m_20261231_2359.pt@2359 m_20270101_0010.pt@10", "m_20270101_0010.pt", ""},
		{"the day first", "ckpt_31-12.pt@31 ckpt_01-01.pt@1", "ckpt_01-01.pt", ""},
		{"a metric", "m_loss_93.pt@93 m_loss_71.pt@71", "m_loss_71.pt", ""},
		{"a metric without a label", "ckpt_12.5.pt@12 ckpt_11.9.pt@11", "ckpt_11.9.pt", ""},
		{"slots", "ckpt_1.pt@1 ckpt_2.pt@2 | ckpt_0.pt@0", "ckpt_0.pt", "ckpt_1.pt"},
		{"a counter that wraps", "step900@900 step100@100 step200@200 | step300@300", "step300", "step100 step200"},
		{"a rolling file", "ckpt_step1000.pt@1000 last.pt@", "last.pt", ""},
		{"billions", "ckpt_500M.pt@500 ckpt_1B.pt@1 ckpt_2B.pt@2", "ckpt_2B.pt", "ckpt_1B.pt"},
		{"separators", "step800@800 step1_000@1 step1_500@1 step2_000@2", "step2_000", ""},
		{"a second phase", "pretrain/step400@400 pretrain/step800@800 sft/step100@100", "sft/step100", "pretrain/step400"},
		{"a second phase's epochs", "stage1/epoch9.pt@9 stage2/epoch1.pt@1", "stage2/epoch1.pt", ""},
		{"a lower seed", "seed42/step900@900 seed7/step100@100", "seed7/step100", ""},
		{"steps and epochs", "step900.pt@900 epoch2.pt@2", "epoch2.pt", ""},
		{"fractions of epochs", "ep0.5@0 ep1.0@1 ep1.5@1 ep2.0@2 ep2.5@2 ep3.0@3", "ep3.0", "ep0.5 ep1.0 ep1.5"},
		{"a best model that is further", "step100@100 last.pt@ best_step200@200", "best_step200", ""},
		{"numbers that may be seeds", "model_123.pt@123 model_400.pt@400 model_800.pt@800", "model_800.pt", "model_400.pt"},

		{"the best model", "ckpt_900.pt@900 last.pt@ ckpt_best.pt@", "last.pt", ""},
		{"an average", "last.pt@ last_ema.pt@", "last.pt", ""},
		{"an initial state at each start", "step900@900 | ckpt_init.pt@", "step900", ""},
		{"a backup", "step900@900 backup/step100@100", "step900", ""},
		{"a lower step in the contents", "ckpt_900.pt@900 last.pt@100", "ckpt_900.pt", ""},
		{"a late part", "a/step2@2 b/step2@2 a/step3@3 a/step4@4 a/step5@5 b/step4@4", "a/step5", "a/step2 b/step2 a/step3"},
		{"touched", "step200@200 step300@300 step100@100", "step300", "step200"},
		{"touched, without a label", "ckpt_200.pt@200 ckpt_100.pt@100", "ckpt_200.pt", ""},
		{"touched, of an earlier epoch", "ep2_step100@100 ep2_step200@200 ep1_step500@500 ep1_step50@50", "ep2_step200", "ep2_step100"},
		{"copied in alphabetical order", "step1000@1000 step800@800 step900@900", "step1000", ""},
		{"started over", "step900@900 | step100@100 step200@200", "step900", ""},
	} {
		w := Writer{Ledger: savedInOrder(c.ledger)}
		if resume, removed := w.outcome(); resume != c.resume || removed != c.removed {
			t.Errorf("%s: resumes from %q and removes %q, want %q and %q", c.name, resume, removed, c.resume, c.removed)
		}
	}
}

func TestTouchingAllCheckpointsAtOnceKeepsTheirOrder(t *testing.T) {
	ledger := savedInOrder("step900@900 step100@100 step200@200 last.pt@")
	for i, c := range ledger {
		c.ModifyTime = second(7)
		c.ModifyTime.Nanos = int32(i)
	}
	if got := namesOf(Candidates(ledger, nil)); got != "step900 step200 step100 last.pt" {
		t.Errorf("the order is %s", got)
	}
}

func TestALaterEpochIsProgressWhateverItsStep(t *testing.T) {
	for ledger, want := range map[string]bool{
		"epoch_1_step_500@500 | epoch_2_step_100@100": true,
		"epoch_1_step_500@500 | epoch_2_step_500@500": true,
		"epoch_1_batch_100@1 | epoch_1_batch_200@1":   true,
		"step900@900 | step1k@1":                      true,
		"ep1.5@1 | ep1.75@1":                          true,
		"step9@9 ckpt_a.pt@ | ckpt_b.pt@":             true,
		"step900@900 | step100@100":                   false,
		"try1/step900@900 | try2/step900@900":         false,
	} {
		if got := Advanced(savedInOrder(ledger), 2); got != want {
			t.Errorf("%s: advanced: %v", ledger, got)
		}
	}
}

func TestDatesAndSpellingsOfCopiesDoNotOutrankTheNewestSave(t *testing.T) {
	for ledger, want := range map[string]string{
		"ckpt_epoch6.pt@6 ckpt_best_20261226.pt@20261226":     "ckpt_epoch6.pt",
		"ckpt_epoch6.pt@6 backup/ckpt_20261226.pt@20261226":   "ckpt_epoch6.pt",
		"ckpt_20261226_epoch2.pt@20261226 last.pt@3000":       "last.pt",
		"checkpoint_471166_epoch2.pt@471166 last.pt@3000":     "last.pt",
		"ckpt_20261225.pt@20261225 ckpt_20261226.pt@20261226": "ckpt_20261226.pt",
		"epoch2_step4000.pt@4000 last.pt@3000":                "epoch2_step4000.pt",
		"ckpt_epoch6.pt@6 exported/ckpt_epoch2.pt@2":          "ckpt_epoch6.pt",
		"ckpt_epoch6.pt@6 backups/ckpt_epoch2.pt@2":           "ckpt_epoch6.pt",
		"checkpoint_6.pt@6 checkpointBest.pt@":                "checkpoint_6.pt",
		"checkpoint_6.pt@6 bestmodel_checkpoint.pt@":          "checkpoint_6.pt",
		"checkpoint_6.pt@6 checkpoint_2_bak.pt@2":             "checkpoint_6.pt",
		"last.pt@ lastEMA.pt@":                                "last.pt",
		"step900.pt@900 schema_last.pt@":                      "schema_last.pt",
	} {
		if got := namesOf(Candidates(savedInOrder(ledger), nil)[:1]); got != want {
			t.Errorf("%s: resumes from %s, want %s", ledger, got, want)
		}
	}
}
