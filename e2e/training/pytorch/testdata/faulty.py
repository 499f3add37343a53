"""Runs examples/pytorch/train.py with one fault in its first attempt: faulty.py {sleep|nan} TRAIN.PY ARGUMENTS..."""
import os
import runpy
import sys
import time

import torch

FAULT = sys.argv[1]
sound_loss = torch.nn.functional.cross_entropy
steps = 0


def faulty_loss(scores: torch.Tensor, labels: torch.Tensor) -> torch.Tensor:
    global steps
    steps += 1
    loss = sound_loss(scores, labels)
    if steps != 75 or os.environ["RANK"] != "2" or os.environ["MUSTER_ATTEMPT"] != "1":
        return loss
    if FAULT == "sleep":
        time.sleep(3600)  # the line that hangs
    return loss * float("nan")


torch.nn.functional.cross_entropy = faulty_loss
sys.argv = sys.argv[2:]
runpy.run_path(sys.argv[0], run_name="__main__")
