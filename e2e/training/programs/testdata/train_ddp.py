"""DistributedDataParallel under torchrun, with distributed checkpoints. It resumes from the highest step, and saves on SIGTERM."""
import itertools
import pathlib
import signal
import threading

import probe
import task
import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp
from torch.distributed.checkpoint.state_dict import get_state_dict, set_state_dict

terminated = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: terminated.set())

dist.init_process_group("gloo")
torch.manual_seed(1)
model = torch.nn.parallel.DistributedDataParallel(task.Classifier())
optimizer = torch.optim.Adam(model.parameters(), lr=1e-4)
dataset = task.make_dataset(dist.get_world_size())
sampler = torch.utils.data.DistributedSampler(dataset)
loader = torch.utils.data.DataLoader(dataset, batch_size=task.BATCH_SIZE, sampler=sampler, num_workers=2)


def collect_state() -> dict[str, object]:
    model_state, optimizer_state = get_state_dict(model, optimizer)
    return {"model": model_state, "optimizer": optimizer_state}


def is_any_rank_terminated() -> bool:
    count = torch.tensor(int(terminated.is_set()))
    dist.all_reduce(count)
    return bool(count)


def train(step: int) -> None:
    while step < task.STEPS:
        epoch, batches_done = divmod(step, len(loader))
        sampler.set_epoch(epoch)
        for batch in itertools.islice(loader, batches_done, None):
            optimizer.zero_grad()
            loss = model(**batch)["loss"]
            loss.backward()
            optimizer.step()
            step += 1
            probe.after_torch_step(step, model.parameters())
            must_stop = is_any_rank_terminated()
            if step % 10 == 0 or must_stop:
                dcp.save(collect_state(), checkpoint_id=f"out/step-{step}")
            if must_stop:
                return
        print(f"rank {dist.get_rank()} finished epoch {epoch}")
    probe.finish(model.state_dict().values())


newest = max((int(path.name.removeprefix("step-")) for path in pathlib.Path("out").glob("step-*")), default=0)
if newest:
    state = collect_state()
    dcp.load(state, checkpoint_id=f"out/step-{newest}")
    set_state_dict(model, optimizer, model_state_dict=state["model"], optim_state_dict=state["optimizer"])
train(newest)
dist.destroy_process_group()
