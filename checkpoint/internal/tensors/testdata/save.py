"""Writes the checkpoints of torch.zip or orbax.zip with the real frameworks: python save.py torch|orbax.

Each lies at VERDICT/NAME, where VERDICT is what a sample must show, or at step/STEP-NAME.
"""
import math
import os
import shutil
import sys
import tempfile
from typing import Any

import numpy

FACTORS = {"finite": 1.0, "nan": math.nan}


def save_torch() -> None:
    import lightning
    import torch
    import torch.distributed.checkpoint as dcp
    import transformers
    from safetensors.torch import save_file
    from torch import nn

    class Module(lightning.LightningModule):
        def __init__(self) -> None:
            super().__init__()
            self.layer = nn.Linear(4, 4)

        def training_step(self, batch: torch.Tensor) -> torch.Tensor:
            self.log("score", math.nan)
            return self.layer(batch).square().sum()

        def configure_optimizers(self) -> torch.optim.Optimizer:
            return torch.optim.Adam(self.parameters())

    def train(factor: float, frozen_layers: int = 0) -> tuple[nn.Module, dict[str, Any]]:
        model = nn.Sequential(*(nn.Linear(4, 4).requires_grad_(i < 2) for i in range(2 + frozen_layers)))
        optimizer = torch.optim.Adam(model.parameters())
        for _ in range(7):
            (model(torch.ones(4)).sum() * factor).backward()
            optimizer.step()
        return model, {"model": model.state_dict(), "optimizer": optimizer.state_dict()}

    def nans(*shape: int) -> torch.Tensor:
        return torch.full(shape, math.nan)

    torch.manual_seed(1)
    harmless = {
        "attention.mask": nans(4, 4), "attn.bias": torch.full((4, 4), -math.inf).triu(1), "best": nans(), "per_class": nans(8),
        "metrics.mean.weight": nans(4), "norm.running_var": nans(4), "fp8.weight": nans(8).to(torch.float8_e4m3fn),
        "int.weight": torch.full((8,), -1, dtype=torch.int32),
    }
    for verdict, factor in FACTORS.items():
        model, state = train(factor)
        torch.save(state | harmless, f"{verdict}/state.pt")
        torch.save(state, f"{verdict}/protocol5.pt", pickle_protocol=5)
        torch.save(model, f"{verdict}/module.pt")
        torch.save({"array": numpy.zeros(1 << 20)} | state, f"{verdict}/large-pickle.pt")
        torch.save(train(factor, frozen_layers=100)[1], f"{verdict}/frozen.pt")
        torch.save({"w": torch.ones(8) * factor, "losses": nans(8)}, f"{verdict}/unusual-names.pt")
        torch.save({"weight": torch.ones(2 << 20) * factor}, f"{verdict}/large.pt")
        dcp.save(state | harmless, checkpoint_id=f"{verdict}/distributed")
        for dtype in ("float16", "bfloat16", "float64"):
            weights = model.to(getattr(torch, dtype)).state_dict()
            torch.save(weights, f"{verdict}/{dtype}.pt")
            save_file(weights | harmless, f"{verdict}/{dtype}.safetensors")

        callback = lightning.pytorch.callbacks.ModelCheckpoint(verdict, "lightning", monitor="score")
        lightning.Trainer(max_epochs=1, logger=False, callbacks=[callback]).fit(Module(), torch.utils.data.DataLoader(torch.ones(2, 4) * factor))

        gpt = transformers.GPT2LMHeadModel(transformers.GPT2Config(vocab_size=8, n_positions=4, n_embd=4, n_layer=1, n_head=1))
        gpt.transformer.ln_f.bias.data *= factor
        arguments = transformers.TrainingArguments(verdict, max_steps=2, use_cpu=True)
        transformers.Trainer(gpt, arguments, train_dataset=[{"input_ids": [1, 2], "labels": [1, 2]}]).train()

    model, state = train(1)
    torch.save(state | {"optimizer": train(math.nan)[1]["optimizer"]}, "nan/optimizer-only.pt")
    torch.save({"weight": torch.tensor([0.1] * 63 + [math.nan])}, "nan/one-value.pt")
    storage = torch.cat([nans(4, 4), torch.ones(4, 4)])
    torch.save({"weight": storage[4:], "bias": storage.T.contiguous()[:, 4:]}, "finite/views.pt")
    torch.save(state | {"weight": torch.quantize_per_tensor(-torch.ones(8), 1, 0, torch.qint8)}, "finite/quantised.pt")
    for dtype in ("float16", "bfloat16", "float32"):
        save_file({"weight": torch.randint(256, (4096,), dtype=torch.uint8).view(getattr(torch, dtype))}, f"unknown/packed-{dtype}.safetensors")
    torch.save({"weight": torch.full((4,), math.inf)}, "unknown/infinite.pt")
    torch.save({"w": torch.ones(4), "x": nans(4)}, "unknown/undecided.pt")
    torch.save(train(math.nan)[0].state_dict(), "unknown/grads_step7.pt")
    torch.save(state, "unknown/legacy.pt", _use_new_zipfile_serialization=False)

    for name, keys in {
        "70000-nanogpt": {"iter_num": 70000}, "9-step": {"step": 9}, "5000000000-long": {"iteration": 5_000_000_000},
        "6-total-with-epoch": {"epoch": 2, "step": 6}, "7-within-epoch": {"epoch": 2, "step": 1},
        "none-without-count": {"epoch": 2, "step": 1, "optimizer": {}}, "none-planned": {"config": {"step": 5}, "steps": 100},
    }.items():
        torch.save(state | keys, f"step/{name}.pt")


def save_orbax() -> None:
    import jax.numpy as jnp
    import orbax.checkpoint as ocp

    for verdict, factor in FACTORS.items():
        for name, size, dtype, options in (
            ("inline", 8, "float32", {}), ("indirect", 1500, "bfloat16", {}), ("zarr3", 8, "float32", {"use_zarr3": True}),
            ("files", 8, "float32", {"use_ocdbt": False}), ("uncompressed", 1500, "float16", {"use_compression": False}),
        ):
            weights = jnp.asarray(numpy.random.default_rng(0).standard_normal(size) * factor, dtype)
            tree = {"params": {"hidden": weights}, "metrics": jnp.full(4, math.nan), "other": jnp.full(4, math.nan), "step": 7}
            ocp.Checkpointer(ocp.PyTreeCheckpointHandler(**options)).save(os.path.abspath(f"{verdict}/orbax-{name}"), tree)


archive = os.path.abspath(sys.argv[1])
with tempfile.TemporaryDirectory() as scratch:
    os.chdir(scratch)
    for directory in (*FACTORS, "unknown", "step"):
        os.mkdir(directory)
    {"torch": save_torch, "orbax": save_orbax}[sys.argv[1]]()
    shutil.make_archive(archive, "zip")
