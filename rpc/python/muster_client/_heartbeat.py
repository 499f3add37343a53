"""Heartbeats from inside a job. This file imports nothing of its package, so a training may also copy it."""

import atexit
import http.client
import json
import logging
import math
import os
import socket
import threading
import time
from queue import SimpleQueue
from typing import SupportsFloat, SupportsInt

logger = logging.getLogger("muster_client")

PROCEDURE = "/muster.node.v1.ProgressService/Heartbeat"
DEFAULT_SOCKET = "/run/muster/agent.sock"
# The pause bounds the agent's work for a program that makes thousands of steps a second.
PAUSE_S = 0.1
RETRY_PAUSE_S = 1
ANSWER_TIMEOUT_S = 5
# An exiting program waits this long for its last heartbeat, which says whether the training has finished.
EXIT_TIMEOUT_S = 1
MAX_SILENCE_S = 7 * 86_400

Fields = dict[str, int | str]


def heartbeat(
    step: SupportsInt | None = None,
    loss: SupportsFloat | None = None,
    *,
    total_steps: SupportsInt | None = None,
    loaded_step: SupportsInt | None = None,
    silence_s: SupportsFloat | None = None,
    busy_s: SupportsFloat | None = None,
) -> None:
    """Reports progress like `muster heartbeat`. It returns at once, never raises, and does nothing outside a Muster job.

    step: the training step that was reached.
    loss: the loss of that step, which may be NaN.
    total_steps: the step at which the training is finished.
    loaded_step: the step of the checkpoint that the program has loaded, or 0 if it has loaded none.
    silence_s: the longest time until the next heartbeat.
    busy_s: for how long this rank computed in the step, without waiting for other ranks.
    """
    try:
        fields = find_caller()
        if not fields:
            return
        for name, count in (("step", step), ("totalSteps", total_steps), ("loadedStep", loaded_step)):
            if count is not None:
                fields[name] = int(count)
        if loss is not None:
            fields["loss"] = json.dumps(float(loss))  # Protobuf takes any number as a string, and NaN only so.
        if silence_s is not None:
            fields["silenceS"] = math.ceil(min(float(silence_s), MAX_SILENCE_S))
        if busy_s is not None:
            fields["busyUs"] = int(float(busy_s) * 1e6)
        sender.put(fields)
    except Exception as error:
        sender.warn_once(repr(error))


def find_caller() -> Fields:
    """Returns the job, attempt and rank of this process; nothing outside Muster, also in a Slurm job that has its variables."""
    job, attempt = os.environ.get("MUSTER_JOB_ID"), os.environ.get("MUSTER_ATTEMPT")
    if not job or not attempt or os.environ.get("SLURM_JOB_ID", job) != job:
        return {}
    fields: Fields = {"jobId": int(job), "attempt": int(attempt)}
    if os.environ.get("SLURM_STEP_ID") and os.environ.get("SLURM_PROCID"):
        fields["rank"] = int(os.environ["SLURM_PROCID"])
    return fields


class Sender:
    """Sends heartbeats from a thread. Its callers take no lock, so a signal handler may be one of them."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Forgets the thread and its work, which a forked child does not own."""
        # Of the heartbeats with the same fields only the newest waits. That bounds them, and loses no announcement.
        self._waiting: dict[frozenset[str], Fields] = {}
        self._wakeups: SimpleQueue[None] = SimpleQueue()
        self._started = threading.Lock()
        self._sending = threading.Lock()
        self._has_warned = False

    def put(self, fields: Fields) -> None:
        self._waiting.pop(frozenset(fields), None)
        self._waiting[frozenset(fields)] = fields
        if self._wakeups.empty():
            self._wakeups.put(None)
        if self._started.acquire(blocking=False):
            threading.Thread(target=self._run, name="muster-heartbeat", daemon=True).start()

    def finish(self) -> None:
        """Sends what still waits, if the agent answers soon."""
        deadline = time.monotonic() + EXIT_TIMEOUT_S
        if self._sending.acquire(timeout=EXIT_TIMEOUT_S):
            self._send_waiting(deadline)
            self._sending.release()

    def warn_once(self, problem: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            logger.warning("muster: a heartbeat was not delivered: %s", problem)

    def _run(self) -> None:
        while True:
            if not self._waiting:
                self._wakeups.get()
            with self._sending:
                has_answered = self._send_waiting(time.monotonic() + ANSWER_TIMEOUT_S)
            time.sleep(PAUSE_S if has_answered else RETRY_PAUSE_S)

    def _send_waiting(self, deadline: float) -> bool:
        for key, fields in self._waiting.copy().items():
            try:
                refusal = post(fields, max(deadline - time.monotonic(), 0.01))
            except (OSError, http.client.HTTPException):
                return False  # The agent may be restarting, so the heartbeat goes on waiting.
            if refusal:
                self.warn_once(refusal)
            if (newest := self._waiting.pop(key, fields)) is not fields:
                self._waiting.setdefault(key, newest)
        return True


def post(fields: Fields, timeout_s: float) -> str:
    """Calls the node's agent. Returns its refusal, or an empty string."""
    body = json.dumps(fields)
    head = f"POST {PROCEDURE} HTTP/1.1\r\nHost: agent\r\nContent-Type: application/json\r\nConnect-Protocol-Version: 1\r\n"
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout_s)
        connection.connect(os.environ.get("MUSTER_AGENT_SOCKET") or DEFAULT_SOCKET)
        # A program may have restored the default action of SIGPIPE, which would end it.
        connection.sendall(f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode(), socket.MSG_NOSIGNAL)
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            return "" if response.status == http.HTTPStatus.OK else f"{response.status} {response.read().decode(errors='replace')}"


sender = Sender()
atexit.register(sender.finish)
if hasattr(os, "register_at_fork"):  # Windows has none.
    os.register_at_fork(after_in_child=sender.reset)
