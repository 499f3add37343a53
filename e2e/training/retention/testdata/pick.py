"""pick.py save|load ROOT: saves checkpoints with real frameworks, or prints the step that each picks by itself."""

import os
import sys

import lightning
import torch
from accelerate import Accelerator
from accelerate.utils import ProjectConfiguration
from lightning.pytorch.callbacks import ModelCheckpoint

SAVES, ROOT = sys.argv[1] == "save", sys.argv[2]


class Model(lightning.LightningModule):
    def __init__(self, name: str) -> None:
        super().__init__()
        self.name, self.layer = name, torch.nn.Linear(2, 1)

    def training_step(self, batch: torch.Tensor) -> torch.Tensor:
        return self.layer(batch).sum()

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.Adam(self.parameters())

    def on_train_start(self) -> None:
        print(f"{self.name}={self.global_step}")

    def on_train_epoch_start(self) -> None:
        if SAVES and self.name == "hpc" and self.global_step == 1:
            self.trainer.save_checkpoint(f"{ROOT}/hpc/hpc_ckpt_1.ckpt")


def run_accelerate() -> None:
    accelerator = Accelerator(project_config=ProjectConfiguration(f"{ROOT}/accelerate", automatic_checkpoint_naming=True))
    layer = torch.nn.Linear(1, 1)
    accelerator.prepare(layer, torch.optim.Adam(layer.parameters()))
    for step in range(5 if SAVES else 0):
        layer.bias.data.fill_(step)
        accelerator.save_state()
    accelerator.load_state()
    print(f"accelerate={layer.bias.item():.0f}")


def run_lightning(name: str, save_last: bool | str) -> None:
    saver = ModelCheckpoint(f"{ROOT}/{name}/saves", save_top_k=-1, save_last=save_last)
    trainer = lightning.Trainer(
        default_root_dir=f"{ROOT}/{name}", max_epochs=4 if SAVES else 5, callbacks=[saver], logger=False, enable_progress_bar=False
    )
    trainer.fit(Model(name), torch.utils.data.DataLoader([torch.ones(2)]), ckpt_path="last" if save_last else None)


run_accelerate()
os.environ.update(SLURM_NTASKS="1", SLURM_PROCID="0", SLURM_LOCALID="0", SLURM_NODEID="0")  # Lightning loads HPC saves only under Slurm.
run_lightning("hpc", False)
run_lightning("copy", True)
run_lightning("link", "link")
