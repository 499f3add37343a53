"""Learns a bandit by policy gradient with PyTorch DDP, from rollout and reward servers that may come and go."""

import argparse
import json
import os
import pathlib
import random
import time
import urllib.request
from http.client import HTTPException

import torch
import torch.distributed as dist
from torch.nn.parallel import DistributedDataParallel

ACTIONS = 4


def ask(role: str, request: dict[str, object]) -> list[float]:
    """Asks any ready replica of a role, and another one if that fails."""
    while True:
        members = json.loads(pathlib.Path(os.environ["MUSTER_MEMBERS_FILE"]).read_text())
        addresses = members["roles"][role]["addresses"]
        try:
            if addresses:
                with urllib.request.urlopen(f"http://{random.choice(addresses)}/{role}", json.dumps(request).encode(), timeout=5) as answer:
                    return json.load(answer)
        except (OSError, HTTPException, ValueError):
            pass
        time.sleep(0.1)


def save(directory: pathlib.Path, step: int, policy: torch.nn.Module, optimizer: torch.optim.Optimizer) -> None:
    directory.mkdir(exist_ok=True)
    torch.save({"step": step, "model": policy.state_dict(), "optimizer": optimizer.state_dict()}, directory / "partial.tmp")
    (directory / "partial.tmp").rename(directory / f"step-{step}.pt")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dir", type=pathlib.Path, required=True, help="directory of the checkpoints")
    parser.add_argument("--steps", type=int, default=200)
    parser.add_argument("--pace", type=float, default=0.0, help="pause after each step in seconds")
    args = parser.parse_args()
    dist.init_process_group("gloo")
    rank = dist.get_rank()

    torch.manual_seed(1)
    policy = torch.nn.Linear(1, ACTIONS)
    optimizer = torch.optim.SGD(policy.parameters(), lr=0.05, momentum=0.9)
    begin = 0
    if path := os.environ.get("MUSTER_CHECKPOINT_PATH"):
        saved = torch.load(path)
        policy.load_state_dict(saved["model"])
        optimizer.load_state_dict(saved["optimizer"])
        begin = saved["step"]
    model = DistributedDataParallel(policy)
    print(f"rank {rank} begins after {begin} in process {os.getpid()}", flush=True)

    for step in range(begin + 1, args.steps + 1):
        log_chances = model(torch.ones(1)).log_softmax(0)
        actions = ask("rollout", {"policy": log_chances.exp().tolist(), "seed": f"{step}.{rank}"})
        rewards = torch.tensor(ask("reward", {"actions": actions}))
        optimizer.zero_grad()
        (-(rewards - rewards.mean()) * log_chances[actions]).mean().backward()
        optimizer.step()
        if rank == 0 and step % 20 == 0:
            print(f"step {step} loss {1 - rewards.mean():.3f}", flush=True)
            save(args.dir, step, policy, optimizer)
        time.sleep(args.pace)

    if rank == 0:
        print("final policy:", policy(torch.ones(1)).softmax(0).tolist(), flush=True)
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
