"""The roles of a job: their readiness and addresses, and changes of a running service."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from ._errors import RoleFailed, check_type
from ._records import JSON, Message
from ._transport import POLL_S, Transport


@dataclass(frozen=True)
class Replica:
    """One copy of a role's program. `address` is HOST:PORT while it is ready; otherwise `message` says why it is not.

    `state` is "waiting", "starting", "ready", "unready", "stopping" or "ended".
    """

    id: int
    state: str
    nodes: str
    address: str
    restarts: int
    message: str


@dataclass(frozen=True)
class Role:
    """A named part of a job. `message` says why it is not ready, and `update_message` why its last update was given up.

    `is_over` means that it cannot become ready any more. It has no replicas while its job does not run.
    """

    name: str
    service: bool
    wanted: int
    is_ready: bool
    is_changing: bool
    is_over: bool
    restarts: int
    replicas: tuple[Replica, ...]
    message: str
    update_message: str
    ready_timeout_s: int

    @property
    def addresses(self) -> list[str]:
        return [replica.address for replica in self.replicas if replica.address]


def read_replica(message: Message) -> Replica:
    return Replica(
        id=message.read("id", int),
        state=message.word("state", "REPLICA_STATE_"),
        nodes=message.read("nodeList", str),
        address=message.read("address", str),
        restarts=message.read("restarts", int),
        message=message.read("message", str),
    )


def read_role(message: Message) -> Role:
    return Role(
        name=message.read("name", str),
        service=message.read("service", bool),
        wanted=message.read("wanted", int),
        is_ready=message.read("isReady", bool),
        is_changing=message.read("isChanging", bool),
        is_over=message.read("isOver", bool),
        restarts=message.read("restarts", int),
        replicas=tuple(read_replica(replica) for replica in message.children("replicas")),
        message=message.read("message", str),
        update_message=message.read("updateMessage", str),
        ready_timeout_s=message.read("readyTimeoutS", int),
    )


class JobRoles:
    """Reads the roles of one job, which is the enclosing one by default. Only `attempt` counts, unless that is 0."""

    def __init__(self, transport: Transport, job: int | None) -> None:
        check_type("job", job, int, type(None))
        own = int(os.environ.get("MUSTER_JOB_ID") or 0)
        if job is None and not own:
            raise ValueError("outside a job, name one with job=ID")
        self._transport = transport
        self.job = own if job is None else job
        self.attempt = int(os.environ.get("MUSTER_ATTEMPT") or 0) if self.job == own else 0

    def _call(self, request: Mapping[str, JSON]) -> Message:
        answer = self._transport.call("JobService/GetRoles", {"jobId": self.job, **request})
        if self.attempt not in (0, answer.read("attempt", int)):
            raise RoleFailed("failed_precondition", f"job {self.job} has restarted, and attempt {self.attempt} is over")
        return answer

    def _ask(self, name: str, **fields: JSON) -> tuple[Role, Message]:
        check_type("role", name, str)
        if not name:
            raise ValueError("the name of a role cannot be empty")
        answer = self._call({"name": name, **fields})
        return read_role(answer.children("roles")[0]), answer

    def read_all(self) -> list[Role]:
        return [read_role(role) for role in self._call({}).children("roles")]

    def read(self, name: str) -> Role:
        return self._ask(name)[0]

    def bind_to_attempt(self, name: str) -> None:
        """Makes later reads fail after a restart of the job, which a change in progress does not survive."""
        self.attempt = self._ask(name)[1].read("attempt", int)

    def wait(self, name: str, is_done: Callable[[Role], bool], timeout_s: float | None) -> Role:
        """Without `timeout_s`, the role's ready timeout applies. It starts again while the job does not run, or a replica stops."""
        since, left_s, version, attempt = time.monotonic(), 0.0, 0, 0
        while True:
            role, answer = self._ask(name, seenVersion=str(version), waitMs=math.ceil(1000 * min(left_s, POLL_S)))
            if is_done(role):
                return role
            if role.is_over:
                raise RoleFailed("failed_precondition", f"the role {name} of job {self.job} cannot become ready: {role.message}")
            is_excused = not role.replicas or any(replica.state == "stopping" for replica in role.replicas)
            if timeout_s is None and (is_excused or attempt != answer.read("attempt", int)):
                since = time.monotonic()
            limit_s = role.ready_timeout_s if timeout_s is None else timeout_s
            left_s = since + limit_s - time.monotonic()
            if left_s <= 0:
                problem = role.update_message if role.is_changing and role.update_message else role.message
                problem = problem or f"it has {len(role.addresses)} ready replicas, and wants {role.wanted}"
                raise TimeoutError(f"the role {name} of job {self.job} is not ready after {limit_s} s: {problem}")
            version, attempt = answer.read("version", int), answer.read("attempt", int)
