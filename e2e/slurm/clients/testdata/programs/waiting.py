"""What the scripts in this directory share."""
import os
import subprocess
import time

PATIENCE_S = float(os.environ.get("PATIENCE_S", 120))


def run(*words):
    return subprocess.check_output(words, text=True).strip()


def wait_until(what, holds):
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(f"after {PATIENCE_S} s it is not so that {what}\n{run('sacct', '-D')}")
        time.sleep(0.2)


def attempt_states(job_id):
    """Returns the state of each attempt of a job, without "by UID"."""
    lines = run("sacct", "-DXnP", "-o", "State", "-j", job_id).splitlines()
    return [line.split()[0] for line in lines]


def expect_attempts(job_id, *states):
    """Waits for the end of a job, and compares the states of its attempts."""
    unfinished = ("PENDING", "RUNNING", "REQUEUED", "PREEMPTED")
    wait_until(f"job {job_id} has ended", lambda: attempt_states(job_id)[-1] not in unfinished)
    assert attempt_states(job_id) == list(states), attempt_states(job_id)
