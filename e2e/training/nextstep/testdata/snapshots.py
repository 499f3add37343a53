"""DistributedDataParallel with snapshots, in the manner of PyTorch's tutorial on fault tolerance."""
import datetime
import itertools
import os
import pathlib
import signal
import threading
import time

import torch
import torch.distributed as dist

# The benchmark injects a hang with this signal: the main thread waits for an event that never comes.
signal.signal(signal.SIGUSR2, lambda *_: threading.Event().wait())

timeout = os.environ.get("COLLECTIVE_TIMEOUT")
dist.init_process_group("gloo", timeout=datetime.timedelta(seconds=int(timeout)) if timeout else None)
network = torch.nn.Sequential(torch.nn.Linear(64, 128), torch.nn.ReLU(), torch.nn.Linear(128, 10))
model = torch.nn.parallel.DistributedDataParallel(network)
optimizer = torch.optim.Adam(model.parameters())

os.makedirs("out", exist_ok=True)
newest = max((int(path.stem.removeprefix("step-")) for path in pathlib.Path("out").glob("step-*.pt")), default=0)
if newest:
    snapshot = torch.load(f"out/step-{newest}.pt")
    model.load_state_dict(snapshot["model"])
    optimizer.load_state_dict(snapshot["optimizer"])
    if dist.get_rank() == 0:
        print(f"loaded a snapshot on {dist.get_world_size()} ranks", flush=True)

for step in itertools.count(newest + 1):
    features = torch.randn(16, 64)
    optimizer.zero_grad()
    loss = torch.nn.functional.cross_entropy(model(features), features[:, :10].argmax(1))
    loss.backward()
    optimizer.step()
    if dist.get_rank() == 0:
        print(f"step {step} loss {loss.item():.4f}", flush=True)
        if step % 20 == 0:
            torch.save({"model": model.state_dict(), "optimizer": optimizer.state_dict()}, "out/snapshot.tmp")
            os.replace("out/snapshot.tmp", f"out/step-{step}.pt")
    time.sleep(0.25)  # This stands for the GPU's work, and leaves the CPUs to other trials.
