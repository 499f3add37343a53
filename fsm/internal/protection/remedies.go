package protection

import (
	"cmp"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// framework says how to make a kind of program save, load, print its loss, and save at a notice. Where a remedy is
// empty, that of plainLoop applies.
type framework struct {
	format apiv1.CheckpointFormat
	// word is typical of its command lines.
	word                    string
	save, load, log, notice string
}

const pathHint = "; with --checkpoint-dir, its path is in $MUSTER_CHECKPOINT_PATH"

var plainLoop = framework{
	save:   "save regularly under a name such as ckpt_step100.pt, or run muster checkpoint commit after each save",
	load:   "load the newest checkpoint at the start, and go on from its step" + pathHint,
	log:    "print the step and the loss on one line, or describe your lines with --progress-pattern",
	notice: "set a flag in a SIGTERM handler; at the next step, let all ranks save and exit",
}

// frameworks has those that build on others first.
var frameworks = []framework{
	{
		format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_HF_TRAINER, word: "--per_device_train_batch_size",
		save:   `set save_strategy="steps" and a lower save_steps in TrainingArguments`,
		load:   `call trainer.train(resume_from_checkpoint=transformers.trainer_utils.get_last_checkpoint(args.output_dir))`,
		log:    `set logging_strategy="steps" and a lower logging_steps in TrainingArguments`,
		notice: "set enable_jit_checkpoint=True in TrainingArguments",
	},
	{
		format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_LIGHTNING, word: "--trainer.",
		save:   "add the callback ModelCheckpoint(DIR, every_n_train_steps=N, save_last=True)",
		load:   `add the callback ModelCheckpoint(DIR, save_last=True), and call trainer.fit(..., ckpt_path="last")`,
		log:    `add the callback TQDMProgressBar(), and call self.log("loss", loss, prog_bar=True)`,
		notice: "set save_on_exception=True in ModelCheckpoint, or submit with --signal=USR1@90",
	},
	{
		format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCHTITAN, word: "torchtitan",
		save: "set checkpoint.enable and a lower checkpoint.interval",
		load: "keep the same dump folder in every attempt, and leave checkpoint.load_step at -1",
		log:  "lower metrics.log_freq",
	},
	{
		format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_MEGATRON, word: "--tensor-model-parallel-size",
		save:   "pass --save DIR and a lower --save-interval",
		load:   "pass --load with the directory of --save, and leave out --finetune",
		log:    "lower --log-interval",
		notice: "pass --exit-signal-handler",
	},
	{
		format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DEEPSPEED, word: "deepspeed",
		save:   "call engine.save_checkpoint(DIR) regularly on all ranks",
		load:   "call engine.load_checkpoint(DIR) on all ranks, and go on from engine.global_steps",
		notice: "set a flag in a SIGTERM handler and all-reduce it in each step; then call engine.save_checkpoint(DIR) and exit",
	},
	{
		format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_ORBAX, word: "jax",
		save: "call CheckpointManager.save in each step, with a lower save_interval_steps",
		load: "restore manager.latest_step() unless it is None, and go on from that step",
		notice: "call jax.distributed.initialize(), and manager.save in each step; " +
			"if manager.reached_preemption(step), call manager.wait_until_finished() and exit",
	},
	{
		format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_DCP, word: "torchrun",
		save:   `call dcp.save(state, checkpoint_id=f"DIR/step-{step}") regularly on all ranks`,
		load:   "call dcp.load(state, checkpoint_id=PATH) with the newest complete checkpoint, and go on from its step" + pathHint,
		notice: "set a flag in a SIGTERM handler and all-reduce it in each step; then call dcp.save and exit",
	},
}

func findRemedy(f framework, q question) string {
	switch q {
	case saves:
		return cmp.Or(f.save, plainLoop.save) + "; if the program does save, name the directory with --checkpoint-dir"
	case resume:
		return cmp.Or(f.load, plainLoop.load)
	case notice:
		return cmp.Or(f.notice, plainLoop.notice)
	default:
		return cmp.Or(f.log, plainLoop.log)
	}
}

// findFramework goes by the layout of the job's checkpoints. Without any, it goes by the commands that run.
func (e *evidence) findFramework() framework {
	for _, c := range slices.Backward(e.ledger) {
		if i := slices.IndexFunc(frameworks, func(f framework) bool { return f.format == c.Format }); i >= 0 {
			return frameworks[i]
		}
	}
	if len(e.ledger) > 0 {
		return plainLoop
	}
	for _, f := range frameworks {
		for step := range e.view.LiveSteps(e.job.Id, e.job.Status.Attempt) {
			if slices.ContainsFunc(step.Spec.GetArgs(), func(arg string) bool { return strings.Contains(arg, f.word) }) {
				return f
			}
		}
	}
	return plainLoop
}
