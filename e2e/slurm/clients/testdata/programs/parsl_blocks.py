"""Parsl starts a block of two nodes with srun, runs tasks in it, follows its state with sacct, and cancels it."""
import os
import sys

import parsl
from parsl.executors import HighThroughputExecutor
from parsl.jobs.states import JobState
from parsl.launchers import SrunLauncher
from parsl.providers import SlurmProvider

from waiting import PATIENCE_S, expect_attempts, wait_until


@parsl.python_app
def square(n):
    import os
    return n * n, os.environ["SLURM_JOB_ID"]


os.environ["PATH"] += os.pathsep + os.path.dirname(sys.executable)  # for Parsl's own programs
provider = SlurmProvider(partition="main", nodes_per_block=2, cores_per_node=1, mem_per_node=1, exclusive=False,
                         launcher=SrunLauncher(), cmd_timeout=int(PATIENCE_S))
executor = HighThroughputExecutor(provider=provider, address="127.0.0.1", max_workers_per_node=1)

with parsl.load(parsl.Config(executors=[executor], strategy_period=0.5, usage_tracking=0)):
    results = [future.result() for future in [square(n) for n in range(4)]]
    (job,) = provider.resources
    assert results == [(n * n, job) for n in range(4)], results
    wait_until("both nodes have a manager", lambda: len(executor.connected_managers()) == 2)
    assert provider.status([job])[0].state == JobState.RUNNING

expect_attempts(job, "CANCELLED")
