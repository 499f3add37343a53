package frameworks

import apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

// off and on are the values of a switch. One without a value is on.
const (
	off = `[= ]+["']?(?i:false|no)\b["']?`
	on  = `(?:[= ]+(?i:true))?`
)

// All has the frameworks that build on others first, because the first match applies.
var All = []Framework{
	{
		Name:  "nemo",
		Log:   Log{"reduced_train_loss:", `global_step: \d`, FatalNaN},
		Saves: Saves{Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_NEMO, FiltersNames: true},
		HarmfulFlags: []Flag{
			{Pattern: `exp_manager\.create_checkpoint_callback` + off, Effect: "turns saving off; set it to true"},
			{Pattern: `exp_manager\.resume_if_exists` + off, Effect: "makes a restart start over; set it to true", IsOverridable: true},
		},
	},
	{
		Name: "hf", Word: "--per_device_train_batch_size",
		Log:   Log{"{'loss'", `\{'loss': `, FatalNaN | ZeroForNaN | StepInBar | CoarseCounter},
		Saves: Saves{Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_HF_TRAINER, FiltersNames: true},
		HarmfulFlags: []Flag{
			{Pattern: `--save[-_]strategy` + off, Effect: "turns saving off; set it to steps"},
			{Pattern: `--save[-_]only[-_]model` + on, Effect: "saves no optimizer state to resume from; remove it"},
			{Pattern: `--overwrite[-_]output[-_]dir` + on, Effect: "makes a restart start over; remove it", IsOverridable: true},
		},
		Remedies: Remedies{
			Save:   `set save_strategy="steps" and a lower save_steps in TrainingArguments`,
			Load:   `call trainer.train(resume_from_checkpoint=transformers.trainer_utils.get_last_checkpoint(args.output_dir))`,
			Log:    `set logging_strategy="steps" and a lower logging_steps in TrainingArguments`,
			Notice: "set enable_jit_checkpoint=True in TrainingArguments",
		},
	},
	{
		Name: "lightning", Word: "--trainer.",
		Log:          Log{"v_num", `epoch \d+.* \d+(?:/|it )`, OptionalLoss},
		Saves:        Saves{Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_LIGHTNING, FiltersNames: true},
		HarmfulFlags: []Flag{{Pattern: `--trainer\.enable_checkpointing` + off, Effect: "turns saving off; set it to true"}},
		Remedies: Remedies{
			Save:   "add the callback ModelCheckpoint(DIR, every_n_train_steps=N, save_last=True)",
			Load:   `add the callback ModelCheckpoint(DIR, save_last=True), and call trainer.fit(..., ckpt_path="last")`,
			Log:    `add the callback TQDMProgressBar(), and call self.log("loss", loss, prog_bar=True)`,
			Notice: "set save_on_exception=True in ModelCheckpoint, or submit with --signal=USR1@90",
		},
	},
	{
		Name: "torchtitan", Word: "torchtitan",
		Log:   Log{"step:", `\bstep:\s*\d+\s+loss:`, FatalNaN | PlaceholderLoss},
		Saves: Saves{Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCHTITAN},
		Remedies: Remedies{
			Save: "set checkpoint.enable and a lower checkpoint.interval",
			Load: "keep the same dump folder in every attempt, and leave checkpoint.load_step at -1",
			Log:  "lower metrics.log_freq",
		},
	},
	{
		Name: "megatron", Word: "--tensor-model-parallel-size",
		Log: Log{"iteration ", `iteration\s+\d+/\s*\d+ \|`, FatalNaN | OptionalLoss | OmitsNaN},
		Saves: Saves{
			Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_MEGATRON, Pointer: "latest_checkpointed_iteration.txt", FiltersNames: true,
		},
		HarmfulFlags: []Flag{{Pattern: `--no-save-optim`, Effect: "saves no optimizer state to resume from; remove it"}},
		Remedies: Remedies{
			Save:   "pass --save DIR and a lower --save-interval",
			Load:   "pass --load with the directory of --save, and leave out --finetune",
			Log:    "lower --log-interval",
			Notice: "pass --exit-signal-handler",
		},
	},
	{
		Name: "deepspeed", Word: "deepspeed",
		Saves: Saves{Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DEEPSPEED, Pointer: "latest", FiltersNames: true},
		Remedies: Remedies{
			Save:   "call engine.save_checkpoint(DIR) regularly on all ranks",
			Load:   "call engine.load_checkpoint(DIR) on all ranks, and go on from engine.global_steps",
			Notice: "set a flag in a SIGTERM handler and all-reduce it in each step; then call engine.save_checkpoint(DIR) and exit",
		},
	},
	{
		Name: "orbax", Word: "jax",
		Saves: Saves{Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_ORBAX, FiltersNames: true},
		Remedies: Remedies{
			Save: "call CheckpointManager.save in each step, with a lower save_interval_steps",
			Load: "restore manager.latest_step() unless it is None, and go on from that step",
			Notice: "call jax.distributed.initialize(), and manager.save in each step; " +
				"if manager.reached_preemption(step), call manager.wait_until_finished() and exit",
		},
	},
	{
		Name: "torch-dcp", Word: "torchrun",
		Saves: Saves{Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_DCP},
		Remedies: Remedies{
			Save: `call dcp.save(state, checkpoint_id=f"DIR/step-{step}") regularly on all ranks`,
			Load: "call dcp.load(state, checkpoint_id=PATH) with the newest complete checkpoint, and go on from its step; " +
				"with --checkpoint-dir, its path is in $MUSTER_CHECKPOINT_PATH",
			Notice: "set a flag in a SIGTERM handler and all-reduce it in each step; then call dcp.save and exit",
		},
	},
	{Name: "olmo", Log: Log{"[step=", `\[step=[\d,]+/`, GlobalStep | FatalNaN | OptionalLoss}},
	{Name: "composer", Log: Log{"[batch=", `(?:^|\s)\[batch=\d+/\d+\]:`, GlobalStep}},
	{Name: "levanter", Log: Log{"progress on:train", `on:train (?P<step>[\d.]+k?)it/`, OptionalLoss | CoarseCounter}},
	{Name: "pytorch-tutorial", Log: Log{"] loss: ", `\[\d+, +(?P<step>\d+)\] loss: `, 0}},
	{Name: "nanogpt", Log: Log{": loss ", `\biter \d+: loss `, 0}},
	{Name: "litgpt", Log: Log{"| loss train: ", `\| iter \d+ step \d+ \|`, GlobalStep}},
	{Name: "fairseq", Log: Log{"num_updates=", `\bepoch \d+: +\d+ / \d+ loss=`, 0}},
	{Name: "modded-nanogpt", Log: Log{"train_time:", `\bstep:\d+/\d+ `, OptionalLoss}},
}
