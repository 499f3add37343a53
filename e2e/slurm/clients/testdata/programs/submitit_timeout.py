"""Before the time limit, submitit checkpoints an array element and requeues it; the other element is not affected."""
import signal
import sys
import time

import submitit

from waiting import expect_attempts


class Training(submitit.helpers.Checkpointable):
    def __init__(self):
        self.attempts = 0

    def __call__(self, is_long):
        self.attempts += 1
        if is_long and self.attempts == 1:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGUSR2])
            time.sleep(3600)
        return self.attempts


# The signal comes 15 s after the start. It is blocked until the first attempt waits for it, because Python may start slowly.
executor = submitit.AutoExecutor(folder="logs", slurm_python=f"env --block-signal=USR2 {sys.executable}")
executor.update_parameters(timeout_min=3, slurm_signal_delay_s=165)
long, short = executor.map_array(Training(), [True, False])

expect_attempts(long.job_id, "REQUEUED", "COMPLETED")
expect_attempts(short.job_id, "COMPLETED")
assert (long.result(), short.result()) == (2, 1)
assert "this job is timed-out" in long.stderr(), long.stderr()
