"""Rank 0 of a wide training: it hosts the TCPStore, makes some steps, and hangs while the other ranks poll the store."""

import socket
import struct
import sys
import time
from pathlib import Path

PORT = 29500
RANKS = 2048


def train() -> None:
    import torch
    import torch.distributed

    store = torch.distributed.TCPStore("127.0.0.1", PORT, 1, True)
    Path("listening").touch()
    while not Path("polls").exists():
        time.sleep(0.5)
    for step in range(1, 16):
        print(f"step {step} loss {torch.randn(300, 300).square().mean()}", flush=True)
        time.sleep(1)
    Path("hangs").touch()
    time.sleep(9999)
    del store


def poll() -> None:
    """Sends what the heartbeat monitor of each rank sends once a second, and notes each round that was answered."""
    validate = b"\0" + struct.pack("<I", 0x3C85F7CE)
    key = b"/exception_dump"
    check = b"\5" + struct.pack("<QQ", 1, len(key)) + key
    connections = [socket.create_connection(("127.0.0.1", PORT)) for _ in range(RANKS)]
    for connection in connections:
        connection.sendall(validate)
    while True:
        began = time.monotonic()
        for connection in connections:
            connection.sendall(check)
        if not all(connection.recv(1) for connection in connections):
            return
        Path("polls").touch()
        time.sleep(max(0, 1 - (time.monotonic() - began)))


if __name__ == "__main__":
    poll() if sys.argv[1:] == ["poll"] else train()
