"""Hugging Face's Trainer, which resumes from the last checkpoint of its output directory unless an argument names one."""
import os

import probe
import task
from transformers import HfArgumentParser, Trainer, TrainerCallback, TrainerControl, TrainerState, TrainingArguments, set_seed
from transformers.trainer_utils import get_last_checkpoint


class Probe(TrainerCallback):
    def on_step_end(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **_: object) -> None:
        probe.after_torch_step(state.global_step, model.parameters())


parser = HfArgumentParser(TrainingArguments)
parser.set_defaults(
    output_dir="out", max_steps=task.STEPS, per_device_train_batch_size=task.BATCH_SIZE, save_steps=10, logging_steps=2,
    dataloader_num_workers=2, enable_jit_checkpoint=True, use_cpu=True)
(args,) = parser.parse_args_into_dataclasses()

checkpoint = args.resume_from_checkpoint
if checkpoint is None and os.path.isdir(args.output_dir):
    checkpoint = get_last_checkpoint(args.output_dir)

set_seed(args.seed)
model = task.Classifier()
trainer = Trainer(model=model, args=args, train_dataset=task.make_dataset(), callbacks=[Probe()])
trainer.train(resume_from_checkpoint=checkpoint)
trainer.save_model()
probe.finish(model.state_dict().values())
