"""Saves and resumes with PyTorch, Transformers, Accelerate and Lightning.

save(root) writes steps 2 and 4 and returns the state of step 4. The libraries are imported once, and each request runs in
forked processes, one for each rank.
"""

import copy
import datetime
import multiprocessing
import multiprocessing.connection
import os
import pickle
import tempfile
import traceback

import accelerate
import lightning
import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp
import transformers
from lightning.pytorch.strategies import ModelParallelStrategy
from torch.distributed.fsdp import fully_shard
from torch.distributed.tensor import DTensor, Shard, init_device_mesh
from transformers import GPT2Config, GPT2LMHeadModel, Trainer, TrainerCallback, TrainingArguments

import worker

STEPS = (2, 4)

# With several CPU ranks Trainer loads the optimizer to "cpu:0", a location that torch.load does not know.
torch.serialization.register_package(11, lambda storage: None, lambda storage, location: storage if location == "cpu:0" else None)


def train_step(model, optimizer):
    model(torch.randn(2, 4)).sum().backward()
    optimizer.step()
    optimizer.zero_grad()


class Distributed:
    """torch.distributed.checkpoint."""

    ranks = 3

    def __init__(self, sharded=True, asynchronous=False, writer=None, **save_options):
        self.sharded, self.asynchronous = sharded, asynchronous
        self.writer_options, self.save_options = writer or {}, save_options

    def state(self, step):
        torch.manual_seed(step)
        state = {"model": {"weight": torch.randn(8, 8)}, "optimizer": {"exp_avg": torch.randn(8, 8)}, "step": step}
        if self.sharded:
            local = torch.randn(4, 8) + dist.get_rank()
            state["model"]["embedding"] = DTensor.from_local(local, init_device_mesh("cpu", (self.ranks,)), [Shard(0)])
        return state

    def save(self, root):
        for step in STEPS:
            writer = dcp.FileSystemWriter(f"{root}/{step}", sync_files=False, **self.writer_options)
            if self.asynchronous:
                dcp.async_save(self.state(step), storage_writer=writer, **self.save_options).result()
            else:
                dcp.save(self.state(step), storage_writer=writer, **self.save_options)
        return self.state(step)

    def resume(self, path):
        state = self.state(0)
        dcp.load(state, checkpoint_id=path)
        return state


class Plain:
    """torch.save of a model and its optimizer."""

    ranks = 1

    def save(self, root):
        model = torch.nn.Linear(4, 4)
        optimizer = torch.optim.AdamW(model.parameters())
        for step in STEPS:
            train_step(model, optimizer)
            state = {"model": model.state_dict(), "optimizer": optimizer.state_dict()}
            torch.save(state, f"{root}/ckpt_{step}.pt")
        return state

    def resume(self, path):
        return torch.load(path)


class Snapshot(TrainerCallback):
    """Records the state that Trainer saved last or resumed with."""

    def record(self, args, state, control, model, optimizer, lr_scheduler, **kwargs):
        self.state = copy.deepcopy((state.global_step, model.state_dict(), optimizer.state_dict(), lr_scheduler.state_dict()))

    on_save = on_train_begin = record


class Overflow(TrainerCallback):
    def on_step_end(self, args, state, control, **kwargs):
        state.log_history.append({"grad_norm": float("inf"), "loss": float("nan"), "reward": float("-inf")})


class ShardedGPT2(GPT2LMHeadModel):
    def save_pretrained(self, *args, **kwargs):
        super().save_pretrained(*args, **{**kwargs, "max_shard_size": "3KB"})


class HuggingFace:
    """transformers.Trainer."""

    def __init__(self, ranks=1, model=GPT2LMHeadModel, callbacks=()):
        self.ranks, self.model, self.callbacks = ranks, model, callbacks

    def train(self, root, save_strategy, checkpoint=None):
        config = GPT2Config(vocab_size=16, n_positions=8, n_embd=8, n_layer=1, n_head=1, bos_token_id=0, eos_token_id=0, tie_word_embeddings=False)
        arguments = TrainingArguments(
            root, max_steps=STEPS[-1] + 1, save_steps=STEPS[0], save_strategy=save_strategy, per_device_train_batch_size=1,
            logging_steps=1, use_cpu=True, report_to=[], disable_tqdm=True, seed=1 if checkpoint else 2,
        )
        torch.manual_seed(arguments.seed)
        data = [{"input_ids": torch.arange(8), "labels": torch.arange(8)}] * 16
        snapshot = Snapshot()
        callbacks = [snapshot, *self.callbacks] + ([] if checkpoint else [StopAtLastStep()])
        Trainer(self.model(config), arguments, train_dataset=data, callbacks=callbacks).train(checkpoint)
        return snapshot.state

    def save(self, root):
        return self.train(root, "steps")

    def resume(self, path):
        return self.train(os.path.dirname(path), "no", path)


class StopAtLastStep(TrainerCallback):
    def on_step_end(self, args, state, control, **kwargs):
        control.should_training_stop = state.global_step == STEPS[-1]


class Accelerate:
    """Accelerator.save_state with the given number of models, each with an optimizer and a scheduler."""

    def __init__(self, ranks=1, models=1, scheduler="prepared", **save_options):
        self.ranks, self.models, self.scheduler, self.save_options = ranks, models, scheduler, save_options

    def prepare(self):
        accelerator = accelerate.Accelerator(cpu=True)
        groups = []
        for _ in range(self.models):
            model = torch.nn.Linear(4, 4)
            optimizer = torch.optim.AdamW(model.parameters())
            scheduler = torch.optim.lr_scheduler.StepLR(optimizer, 1)
            group = accelerator.prepare(model, optimizer)
            if self.scheduler == "prepared":
                group += (accelerator.prepare(scheduler),)
            elif self.scheduler == "registered":
                accelerator.register_for_checkpointing(scheduler)
                group += (scheduler,)
            groups.append(group)
        return accelerator, groups

    def save(self, root):
        torch.manual_seed(1)
        accelerator, groups = self.prepare()
        for step in STEPS:
            for model, optimizer, *schedulers in groups:
                train_step(model, optimizer)
                for scheduler in schedulers:
                    scheduler.step()
            path = accelerator.save_state(f"{root}/checkpoint_{step}", **self.save_options)
            if accelerator.is_main_process:
                with open(f"{path}/notes.pkl", "wb") as notes:  # a file of the user's, not in torch.save's format
                    pickle.dump({"step": step}, notes)
        return [[part.state_dict() for part in group] for group in groups]

    def resume(self, path):
        accelerator, groups = self.prepare()
        accelerator.load_state(path)
        return [[part.state_dict() for part in group] for group in groups]


class Module(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layer = torch.nn.Linear(4, 4)

    def configure_model(self):
        if isinstance(self.trainer.strategy, ModelParallelStrategy):
            fully_shard(self.layer, mesh=self.device_mesh["data_parallel"])

    def configure_optimizers(self):
        return torch.optim.AdamW(self.parameters())

    def training_step(self, batch):
        return self.layer(batch).sum()

    def snapshot(self):
        return copy.deepcopy((self.global_step, self.state_dict(), self.trainer.optimizers[0].state_dict()["state"]))

    def on_train_start(self):
        self.initial_state = self.snapshot()


class Lightning:
    """lightning.Trainer, which writes one file, or with ModelParallelStrategy a directory of shards."""

    ranks = 1

    def __init__(self, sharded=False):
        self.sharded = sharded

    def fit(self, steps, callbacks, checkpoint=None):
        trainer = lightning.Trainer(
            accelerator="cpu", devices=1, strategy=ModelParallelStrategy(1, 1) if self.sharded else "auto", max_steps=steps,
            callbacks=callbacks, enable_checkpointing=bool(callbacks), logger=False, enable_progress_bar=False, enable_model_summary=False,
        )
        module = Module()
        trainer.fit(module, torch.utils.data.DataLoader(torch.randn(16, 4)), ckpt_path=checkpoint)
        return module

    def save(self, root):
        torch.manual_seed(1)
        callback = lightning.pytorch.callbacks.ModelCheckpoint(root, every_n_train_steps=STEPS[0], save_top_k=-1)
        return self.fit(STEPS[-1], [callback]).snapshot()

    def resume(self, path):
        return self.fit(STEPS[-1] + 1, [], path).initial_state


CASES = {
    "dcp": Distributed(),
    "dcp-dedup": Distributed(sharded=False, planner=dcp.DefaultSavePlanner(dedup_save_to_lowest_rank=True)),
    "dcp-threads": Distributed(writer={"thread_count": 3}),
    "dcp-file-per-item": Distributed(writer={"single_file_per_rank": False}),
    "dcp-no-collectives": Distributed(use_collectives=False),
    "dcp-async": Distributed(asynchronous=True),
    "torch-save": Plain(),
    "trainer": HuggingFace(),
    "trainer-ranks": HuggingFace(ranks=2),
    "trainer-overflow": HuggingFace(callbacks=[Overflow()]),
    "trainer-sharded": HuggingFace(model=ShardedGPT2),
    "accelerate": Accelerate(),
    "accelerate-ranks": Accelerate(ranks=2, safe_serialization=False),
    "accelerate-two-models": Accelerate(models=2, scheduler="registered"),
    "accelerate-unsaved-scheduler": Accelerate(scheduler="unsaved"),
    "lightning": Lightning(),
    "lightning-sharded": Lightning(sharded=True),
}


def run_rank(case, operation, path, rank, store, results):
    try:
        if case.ranks > 1:
            os.environ.update(RANK=str(rank), LOCAL_RANK=str(rank), WORLD_SIZE=str(case.ranks), LOCAL_WORLD_SIZE=str(case.ranks))
            os.environ.update(MASTER_ADDR="127.0.0.1", MASTER_PORT="0")  # required, but unused: the group exists already
        dist.init_process_group("gloo", f"file://{store}", datetime.timedelta(minutes=2), case.ranks, rank)
        state = worker.digest(getattr(case, operation)(path))
        dist.barrier()
        results.send((state, None))
    except BaseException:  # CheckpointException is no Exception
        results.send((None, traceback.format_exc()))


def run(name, operation, path):
    """Runs an operation on every rank and returns their digests. The first failure ends all ranks."""
    case, context = CASES[name], multiprocessing.get_context("fork")
    with tempfile.TemporaryDirectory() as scratch:
        pending, processes, digests = {}, [], [None] * case.ranks
        for rank in range(case.ranks):
            reader, writer = context.Pipe(duplex=False)
            processes.append(context.Process(target=run_rank, args=(case, operation, path, rank, f"{scratch}/store", writer)))
            processes[-1].start()
            writer.close()
            pending[reader] = rank
        try:
            while pending:
                for reader in multiprocessing.connection.wait(pending):
                    digests[pending.pop(reader)], error = reader.recv()
                    if error:
                        raise RuntimeError(error)
        finally:
            for process in processes:
                process.kill()
                process.join()
    return worker.digest(digests)


if __name__ == "__main__":
    worker.serve(", ".join(f"{m.__name__} {m.__version__}" for m in (torch, transformers, accelerate, lightning)), run)
