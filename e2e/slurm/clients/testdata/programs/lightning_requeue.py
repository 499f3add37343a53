"""On SIGUSR1, Lightning saves, requeues its two-node job, and resumes at the same step."""
import os
import pathlib
import shlex
import sys
import time

from waiting import expect_attempts, run, wait_until

SIGNALLED_STEP = 3


def train():
    import lightning
    import torch

    class Model(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.layer = torch.nn.Linear(4, 1)

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), lr=0.1)

        def training_step(self, batch):
            return self.layer(batch).square().mean()

        def on_train_start(self):
            with open(f"starts-{self.global_rank}", "a") as file:
                print(f"step {self.global_step} node {self.trainer.node_rank} of {self.trainer.world_size}", file=file)

        def on_train_batch_end(self, *_):
            # Lightning's handler has a barrier, which deadlocks if another rank is inside a collective. So all ranks wait here.
            if self.global_step == SIGNALLED_STEP and "SLURM_RESTART_COUNT" not in os.environ:
                pathlib.Path(f"waiting-{self.global_rank}").touch()
                time.sleep(3600)

    trainer = lightning.Trainer(accelerator="cpu", strategy="ddp", num_nodes=2, devices=1, max_steps=6, logger=False,
                                enable_checkpointing=False, enable_progress_bar=False, enable_model_summary=False)
    trainer.fit(Model(), torch.utils.data.DataLoader(torch.ones(40, 4)))


def submit():
    command = shlex.join(["srun", sys.executable, __file__, "train"])
    job = run("sbatch", "--parsable", "--nodes=2", "--ntasks-per-node=1", "--time=30", "--signal=SIGUSR1@90", "--wrap", command)
    wait_until("both ranks train", lambda: len(list(pathlib.Path().glob("waiting-*"))) == 2)
    run("scancel", "--signal=USR1", job)
    expect_attempts(job, "REQUEUED", "COMPLETED")
    for rank in range(2):
        starts = pathlib.Path(f"starts-{rank}").read_text().splitlines()
        assert starts == [f"step {step} node {rank} of 2" for step in (0, SIGNALLED_STEP)], starts


if sys.argv[1:] == ["train"]:
    train()
else:
    submit()
