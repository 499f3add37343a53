"""Fails unless PyTorch reads the same finite tensors from two distributed checkpoints."""
import sys

import torch
import torch.distributed.checkpoint as dcp


def load(path: str) -> dict[str, torch.Tensor]:
    listed = dcp.FileSystemReader(path).read_metadata().state_dict_metadata
    tensors = {name: torch.empty(entry.size) for name, entry in listed.items()}
    dcp.load(tensors, checkpoint_id=path, no_dist=True)
    return tensors


first, second = map(load, sys.argv[1:])
differing = [name for name in first | second if not torch.equal(first[name], second[name])]  # NaN equals nothing.
print(f"{len(differing)} of {len(first)} tensors differ")
sys.exit(len(differing) > 0 or len(first) == 0)
