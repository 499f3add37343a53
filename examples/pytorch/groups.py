#!/usr/bin/env python3
"""Training in replica groups that outlive each other, for a job with --group-size.

Each group runs DDP on its own share of the data. Every few steps it averages its parameters with those of the groups that answer,
and a group that starts late copies the state of the one that is furthest. That is the idea of torchft, without its quorum: use torchft
for real work.
"""
import argparse
import io
import os
import pathlib
import pickle
import socket
import socketserver
import threading
import time
from typing import TypedDict

import torch
import torch.distributed as dist
from torch.nn.parallel import DistributedDataParallel

from train import DATA, HELD_OUT, load

PEER_TIMEOUT_S = 0.5  # how long a group that does not answer holds up the others


class State(TypedDict):
    group: int
    step: int
    model: dict[str, torch.Tensor]


class Peers:
    """Serves this group's state, and fetches that of the others. Groups find each other through files in a shared directory."""

    def __init__(self, directory: pathlib.Path, group: int) -> None:
        self.directory, self.group, self.served = directory, group, b""
        peers = self

        class Handler(socketserver.BaseRequestHandler):
            def handle(self) -> None:
                self.request.sendall(peers.served)

        server = socketserver.ThreadingTCPServer((os.environ["MASTER_ADDR"], 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        directory.mkdir(exist_ok=True)
        (directory / f".{group}").write_text(f"{os.environ['MASTER_ADDR']} {server.server_address[1]}")
        (directory / f".{group}").replace(directory / str(group))

    def serve(self, state: State) -> None:
        buffer = io.BytesIO()
        torch.save(state, buffer)
        self.served = buffer.getvalue()

    def fetch(self) -> list[State]:
        states = []
        for group in range(int(os.environ["MUSTER_GROUPS"])):
            try:
                host, port = (self.directory / str(group)).read_text().split()
                with socket.create_connection((host, int(port)), PEER_TIMEOUT_S) as connection:
                    data = connection.makefile("rb").read()
                if data and group != self.group:
                    states.append(torch.load(io.BytesIO(data)))
            except (OSError, RuntimeError, ValueError, pickle.UnpicklingError):  # That group is down, or died while it sent its state.
                continue
        return states


def arguments() -> argparse.Namespace:
    p = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    p.add_argument("--dir", type=pathlib.Path, default=pathlib.Path("groups"), help="shared directory for the groups' addresses")
    p.add_argument("--steps", type=int, default=400)
    p.add_argument("--batch", type=int, default=40, help="images of a step for each process")
    p.add_argument("--average-every", type=int, default=10)
    p.add_argument("--pace", type=float, default=0.0, help="shortest time of a step in seconds")
    return p.parse_args()


def share(states: list[State]) -> list[State]:
    """Returns the list of the group's rank 0 on all of its ranks."""
    carrier = [states]
    dist.broadcast_object_list(carrier)
    return carrier[0]


def main() -> None:
    args = arguments()
    torch.set_num_threads(1)
    dist.init_process_group("gloo")  # MASTER_ADDR, RANK and WORLD_SIZE are the group's.
    group, rank = int(os.environ["MUSTER_GROUP"]), dist.get_rank()
    peers = Peers(args.dir, group) if rank == 0 else None
    images, labels = load(DATA)

    torch.manual_seed(1)
    network = torch.nn.Sequential(torch.nn.Linear(64, 96), torch.nn.ReLU(), torch.nn.Linear(96, 10))
    begin = 0
    if others := share(peers.fetch() if peers else []):
        furthest = max(others, key=lambda state: state["step"])
        network.load_state_dict(furthest["model"])
        begin = furthest["step"]
        if peers:
            print(f"group {group} caught up with group {furthest['group']} at step {begin}", flush=True)
    model, optimizer = DistributedDataParallel(network), torch.optim.SGD(network.parameters(), lr=0.2)

    torch.manual_seed(group * dist.get_world_size() + rank + 1000 * begin)
    for step in range(begin + 1, args.steps + 1):
        began = time.monotonic()
        own = torch.randint(len(images) - HELD_OUT, (args.batch,))
        loss = torch.nn.functional.cross_entropy(model(images[own]), labels[own])
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        if step % args.average_every == 0:
            if peers:
                peers.serve({"group": group, "step": step, "model": network.state_dict()})
                print(f"group {group} process {os.getpid()} step {step} loss {loss.item():.4f}", flush=True)
            models = [network.state_dict()] + [state["model"] for state in share(peers.fetch() if peers else [])]
            network.load_state_dict({name: torch.stack([m[name] for m in models]).mean(0) for name in models[0]})
        time.sleep(max(0.0, args.pace - (time.monotonic() - began)))

    if peers:
        right = (network(images[-HELD_OUT:]).argmax(1) == labels[-HELD_OUT:]).float().mean().item()
        print(f"group {group} has accuracy {right:.4f} on {HELD_OUT} images it never saw", flush=True)
    dist.barrier()
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
