"""A plain PyTorch loop that overwrites one file in place, as nanoGPT does. It also saves on SIGTERM."""
import itertools
import os
import signal
import sys
import threading

import probe
import task
import torch

PATH = "out/ckpt.pt"

terminated = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: terminated.set())

torch.manual_seed(1)
model = task.Classifier()
optimizer = torch.optim.Adam(model.parameters(), lr=1e-4)
loader = torch.utils.data.DataLoader(task.make_dataset(), batch_size=task.BATCH_SIZE, num_workers=2)

iter_num = 0
os.makedirs("out", exist_ok=True)
if os.path.exists(PATH):
    checkpoint = torch.load(PATH)
    model.load_state_dict(checkpoint["model"])
    optimizer.load_state_dict(checkpoint["optimizer"])
    iter_num = checkpoint["iter_num"]

while iter_num < task.STEPS:
    for batch in itertools.islice(loader, iter_num % len(loader), None):
        optimizer.zero_grad()
        loss = model(**batch)["loss"]
        loss.backward()
        optimizer.step()
        iter_num += 1
        probe.after_torch_step(iter_num, model.parameters())
        must_stop = terminated.is_set()
        if iter_num % 10 == 0 or must_stop:
            torch.save({"model": model.state_dict(), "optimizer": optimizer.state_dict(), "iter_num": iter_num}, PATH)
            print(f"iter {iter_num}: loss {loss.item():.4f}")
        if must_stop:
            sys.exit()
probe.finish(model.state_dict().values())
