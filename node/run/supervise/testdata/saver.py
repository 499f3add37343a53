"""A training in miniature, and the wrappers around one: saver.py ROLE [ARGUMENT...]. It talks to the test through files."""

import multiprocessing
import os
import signal
import subprocess
import sys
import time
from pathlib import Path


def wait_for(name: str) -> None:
    while not Path(name).exists():
        time.sleep(0.02)


def work(is_loader: bool) -> None:
    # A forked worker has inherited handlers; here they show that it was signalled. PyTorch's workers install their own.
    caught = [sig for sig in (signal.SIGTERM, signal.SIGUSR1) if callable(signal.getsignal(sig))]
    if is_loader:
        caught += [signal.SIGTERM, signal.SIGBUS, signal.SIGSEGV, signal.SIGFPE]
    for sig in caught:
        signal.signal(sig, lambda *_: os._exit(1))
    Path(f"worker.{os.getpid()}").touch()
    time.sleep(600)


def train(start_method: str = "fork") -> None:
    received: list[str] = []
    for sig in (signal.SIGTERM, signal.SIGUSR1):
        signal.signal(sig, lambda number, _: received.append(signal.Signals(number).name))
    context = multiprocessing.get_context(start_method)
    workers = [context.Process(target=work, args=(is_loader,), daemon=True) for is_loader in (False, True)]
    for worker in workers:
        worker.start()
        wait_for(f"worker.{worker.pid}")
    print("ready", flush=True)
    while not received:
        time.sleep(0.02)
    time.sleep(1)  # longer than a process may outlive its task
    print("saved on", *received, "with", sum(worker.is_alive() for worker in workers), "workers", flush=True)


def quit_early() -> None:
    for sig in (signal.SIGTERM, signal.SIGUSR1):
        signal.signal(sig, lambda *_: os._exit(1))
    Path("armed").touch()
    time.sleep(600)


def wrap() -> None:
    subprocess.run([sys.executable, __file__, "train"], check=True)


def supervise() -> None:
    """Has a handler too, but leaves the training to a fork."""
    signal.signal(signal.SIGTERM, lambda *_: None)
    child = multiprocessing.get_context("fork").Process(target=train)
    child.start()
    child.join()


def launch() -> None:
    """Like torchrun, signals the process group of a rank when it gets SIGTERM, or when another rank fails."""

    def start(role: str) -> "subprocess.Popen[bytes]":
        env = dict(os.environ, TORCHELASTIC_RUN_ID="none")
        return subprocess.Popen([sys.executable, __file__, role], env=env, start_new_session=True)

    signal.signal(signal.SIGTERM, lambda *_: os.killpg(saving.pid, signal.SIGTERM))
    quitting = start("quit_early")
    wait_for("armed")
    saving = start("train")
    quitting.wait()
    os.killpg(saving.pid, signal.SIGTERM)
    saving.wait()


def deepspeed(_module: str) -> None:
    """Like DeepSpeed's launcher, kills its rank soon after it gets SIGTERM."""
    signal.signal(signal.SIGTERM, lambda *_: rank.kill())
    rank = subprocess.Popen([sys.executable, __file__, "train"])
    rank.wait()


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
