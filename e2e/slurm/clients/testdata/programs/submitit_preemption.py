"""A preempted submitit job checkpoints, and resumes when the preemptor has ended."""
import pathlib
import time

import submitit

from waiting import attempt_states, run, wait_until


class Training(submitit.helpers.Checkpointable):
    def __init__(self):
        self.attempts = 0

    def __call__(self):
        self.attempts += 1
        if self.attempts == 1:
            pathlib.Path("training").touch()
            time.sleep(3600)
        return self.attempts


executor = submitit.AutoExecutor(folder="logs")
executor.update_parameters(timeout_min=60, slurm_partition="low", gpus_per_node=8)
victim = executor.submit(Training())
wait_until("the victim trains", pathlib.Path("training").exists)

run("srun", "--partition=high", "--gpus=8", "true")

assert victim.result() == 2
assert "this job is preempted" in victim.stderr(), victim.stderr()
assert len(attempt_states(victim.job_id)) == 2, attempt_states(victim.job_id)
