"""Learns a two-armed bandit by policy gradient, from rollout workers that may die.

The policy is only in the trainer's memory. A real trainer also saves checkpoints, for the loss of its own node.
"""

import math
import os
import random
import sys
import time

import ray

PAYOFFS = (0.2, 0.8)


# Ray restarts such an actor on any node with free resources, and repeats the call that it had not answered.
@ray.remote(num_cpus=1, max_restarts=-1, max_task_retries=-1)
class RolloutWorker:
    def sample(self, preference: float) -> tuple[str, float, float]:
        """Returns this worker's node, the mean reward and the gradient."""
        time.sleep(1)  # This stands in for a simulator, or for generating text.
        chance = 1 / (1 + math.exp(-preference))
        arms = [int(random.random() < chance) for _ in range(100)]
        rewards = [float(random.random() < PAYOFFS[arm]) for arm in arms]
        gradient = sum(reward * (arm - chance) for arm, reward in zip(arms, rewards, strict=True))
        return os.environ["SLURMD_NODENAME"], sum(rewards) / len(arms), gradient / len(arms)


def main(iterations: int, worker_count: int) -> None:
    ray.init()
    preference = 0.0
    workers = [RolloutWorker.remote() for _ in range(worker_count)]  # type: ignore[attr-defined]
    pending = {worker.sample.remote(preference): worker for worker in workers}
    for step in range(1, iterations + 1):
        # The trainer takes whichever rollout is ready, so it does not wait for a dead worker.
        (ready,), _ = ray.wait(list(pending))
        node, reward, gradient = ray.get(ready)
        preference += gradient
        worker = pending.pop(ready)
        pending[worker.sample.remote(preference)] = worker
        print(f"step {step} loss {1 - reward:.2f} trainer {os.getpid()} rollout from {node}", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
