"""Saves checkpoints with the real frameworks, each in a subdirectory of the one argument. The first is the best of each run."""

import os
import sys

import lightning
import torch
import torch.distributed.checkpoint as dcp
import transformers
from safetensors.torch import save_file
from torch.distributed.checkpoint.state_dict import get_state_dict


class Model(torch.nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.layer = torch.nn.Linear(2, 1)

    def forward(self, x: torch.Tensor, labels: torch.Tensor) -> dict[str, torch.Tensor]:
        logits = self.layer(x)
        return {"loss": (logits - labels).square().mean(), "logits": logits}


def trainer() -> None:
    data = [{"x": torch.ones(2), "labels": torch.ones(1)}] * 4
    errors = iter([1.0, float("inf"), 3.0, 4.0])
    arguments = transformers.TrainingArguments(
        "trainer", max_steps=4, save_steps=1, eval_strategy="steps", eval_steps=1, load_best_model_at_end=True,
        metric_for_best_model="error", greater_is_better=False, use_cpu=True, report_to=[], disable_tqdm=True,
    )
    transformers.Trainer(Model(), arguments, train_dataset=data, eval_dataset=data, compute_metrics=lambda _: {"error": next(errors)}).train()


class Module(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.model = Model()

    def training_step(self, x: torch.Tensor) -> torch.Tensor:
        self.log("val_loss", float(self.global_step))
        return self.model(x, torch.ones(1))["loss"]

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.Adam(self.parameters())


def lit() -> None:
    """One callback saves every epoch, and another one keeps the best among the same names."""
    best = lightning.pytorch.callbacks.ModelCheckpoint("lightning", "{epoch}-{step}", monitor="val_loss", enable_version_counter=False)
    every = lightning.pytorch.callbacks.ModelCheckpoint("lightning", "{epoch}-{step}", save_top_k=-1, save_last=True, enable_version_counter=False)
    lightning.Trainer(max_epochs=4, callbacks=[best, every], accelerator="cpu", logger=False, enable_progress_bar=False).fit(
        Module(), torch.utils.data.DataLoader(torch.ones(1, 2)))


def by_hand() -> None:
    model = Model()
    optimizer = torch.optim.Adam(model.parameters())
    weights, state = get_state_dict(model, optimizer)
    for step in (1, 2):
        dcp.save({**weights, "optimizer": state}, checkpoint_id=f"optimizer_study/step-{step}")
        dcp.save(weights, checkpoint_id=f"parts/{step}/model")
        dcp.save(state, checkpoint_id=f"parts/{step}/optim")
    dcp.save(weights, checkpoint_id="optimizer_study/step-3")
    os.mkdir("ema")
    torch.save({"model": model.state_dict(), "optimizer": optimizer.state_dict()}, "ema/ckpt_step1.pt")
    for step in (2, 3):
        save_file(model.state_dict(), f"ema/ema_step{step}.safetensors")


os.chdir(sys.argv[1])
trainer()
lit()
by_hand()
