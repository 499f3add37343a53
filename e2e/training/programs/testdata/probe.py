"""Records what a training does, and injects the faults that a test orders. It knows neither a framework nor the workload manager.

The first rank appends to $PROBE_DIR/record: "start", "step N" after each update, and "weights DIGEST" at the end. If the file stop-N exists,
it removes that file after step N, and waits for an order in the file order-N. It obeys the file order-0 once, at its next start.
"""
import ctypes
import hashlib
import os
import pathlib
import re
import resource
import signal
import sys
import threading
import time
from collections.abc import Iterable
from typing import Any

import numpy
import quiet

DIRECTORY = pathlib.Path(os.environ["PROBE_DIR"])
IS_FIRST_RANK = os.environ.get("RANK", os.environ["SLURM_PROCID"]) == "0"
# This is more than a log or a batch, and less than one rank's share of a checkpoint.
TORN_FILE_BYTES = 64 << 10
STEP_SECONDS = float(os.environ["PROBE_STEP_SECONDS"])
PRINTED_LOSS = re.compile(r"(loss'?: '?|L=)[-+.\de]+")
# This file tells the other ranks that their losses are NaN too.
LOSS_IS_NAN = DIRECTORY / "loss-is-nan"

is_disturbed = False
has_slow_steps = False


def record(line: str) -> None:
    if IS_FIRST_RANK:
        with open(DIRECTORY / "record", "a") as file:
            print(line, file=file)


def after_step(step: int) -> float:
    """Records an update. The caller multiplies its weights by the result, which is 1 unless the training is to diverge."""
    record(f"step {step}")
    stop = DIRECTORY / f"stop-{step}"
    if IS_FIRST_RANK and not is_disturbed and stop.exists():
        stop.unlink()
        return obey(await_order(step))
    if not IS_FIRST_RANK and LOSS_IS_NAN.exists():
        print_losses_as_nan()
    if has_slow_steps:
        quiet.evaluate(9 * STEP_SECONDS)
    # A real training has hours to go when a fault strikes. This one must not end before anything can react.
    time.sleep(float(os.environ["PROBE_SLOW_STEP_SECONDS"]) if is_disturbed else STEP_SECONDS)
    return 1.0


def after_torch_step(step: int, parameters: Iterable[Any]) -> None:
    factor = after_step(step)
    for parameter in parameters:
        parameter.data.mul_(factor)


def await_order(step: int) -> str:
    path = DIRECTORY / f"order-{step}"
    while not (path.exists() and path.read_text()):
        time.sleep(0.1)
    return path.read_text()


def obey(order: str) -> float:
    global is_disturbed, has_slow_steps
    if order in quiet.PHASES:
        quiet.PHASES[order]()
        return 1.0
    has_slow_steps = order == "take ten times as long"
    is_disturbed = order != "continue" and not has_slow_steps
    match order:
        case "continue" | "slow down" | "take ten times as long":
            pass
        case "hang":
            threading.Event().wait()
        case "spin":
            spin()
        case "crash":
            raise RuntimeError("crashing on purpose")
        case "diverge":
            return float("nan")
        case "diverge in the log":
            # The weights stay finite, but a run that keeps them ends with the wrong ones.
            LOSS_IS_NAN.touch()
            print_losses_as_nan()
            return 0.5
        case "die":
            signal.raise_signal(signal.SIGKILL)
        case "die in the next save":
            # The kernel kills the process in the middle of its next large file, whichever library writes it.
            signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            resource.setrlimit(resource.RLIMIT_FSIZE, (TORN_FILE_BYTES, TORN_FILE_BYTES))
        case _:
            raise ValueError(f"unknown order: {order}")
    return 1.0


def print_losses_as_nan() -> None:
    stream: Any = sys.stdout
    write = stream.write
    stream.write = lambda text: write(PRINTED_LOSS.sub(r"\1nan", text))


def spin() -> None:
    """Keeps a processor busy in native code, as a rank does that waits for a hung collective on its GPU."""
    libc, lock = ctypes.CDLL(None), ctypes.byref(ctypes.c_int())
    libc.pthread_spin_init(lock, 0)
    libc.pthread_spin_lock(lock)
    libc.pthread_spin_lock(lock)


def finish(tensors: Iterable[Any]) -> None:
    weights = numpy.concatenate([numpy.asarray(tensor).ravel() for tensor in tensors])
    digest = hashlib.sha256(weights.tobytes()).hexdigest()[:16]
    record(f"weights {digest if numpy.isfinite(weights).all() else 'NaN'}")


def start() -> None:
    record("start")
    LOSS_IS_NAN.unlink(missing_ok=True)
    path = DIRECTORY / "order-0"
    if IS_FIRST_RANK and path.exists():
        order = path.read_text()
        path.unlink()
        obey(order)


start()
