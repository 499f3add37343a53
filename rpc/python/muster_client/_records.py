"""What the client returns, and how it is read from the API's JSON."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import TypeAlias, TypeVar

from ._errors import JobBlocked, JobFailed

JSON: TypeAlias = "Mapping[str, JSON] | Sequence[JSON] | str | int | float | bool | None"

_T = TypeVar("_T", str, int, bool)
_ACTIVE_STATES = ("PENDING", "CONFIGURING", "RUNNING")


@dataclass(frozen=True)
class Message:
    """A protobuf message in JSON, which leaves out empty fields and writes 64-bit numbers as strings."""

    fields: Mapping[str, JSON]

    def read(self, name: str, kind: type[_T]) -> _T:
        value = self.fields.get(name)
        return kind(value) if isinstance(value, str | int) else kind()

    def word(self, name: str, prefix: str) -> str:
        """Returns an enum's value as the commands write it, such as "user-code"; empty if it is not set."""
        return self.read(name, str).removeprefix(prefix).lower().replace("_", "-")

    def time(self, name: str) -> datetime | None:
        """Returns a timestamp in whole seconds."""
        text = self.read(name, str)
        return datetime.fromisoformat(text[: len("2026-01-31T14:00:00")] + "+00:00") if text else None

    def child(self, name: str) -> Message:
        value = self.fields.get(name)
        return Message(value if isinstance(value, Mapping) else {})

    def items(self, name: str) -> Sequence[JSON]:
        value = self.fields.get(name)
        return value if isinstance(value, list) else []

    def children(self, name: str) -> list[Message]:
        return [Message(item) for item in self.items(name) if isinstance(item, Mapping)]


@dataclass(frozen=True)
class Job:
    """A job, an element of an array (with `array_index`), or a whole array. `state` is Slurm's name, and `record` the API's whole Job message."""

    id: int
    name: str
    key: str
    state: str
    message: str
    restarts: int
    is_array: bool
    record: Mapping[str, JSON] = field(repr=False)
    array_index: int | None = None

    @property
    def ended(self) -> bool:
        return self.state not in _ACTIVE_STATES

    @property
    def label(self) -> str:
        """The id as the commands write it: "17", or "20_5" for an element of an array."""
        array_id = Message(self.record).child("status").read("arrayJobId", int)
        return str(array_id or self.id) if self.array_index is None else f"{array_id}_{self.array_index}"

    @property
    def intervention(self) -> str:
        """Why the job needs a person, and the remedy; empty if it needs none."""
        return Message(self.record).child("status").child("intervention").read("message", str)


@dataclass(frozen=True)
class Outcome:
    """How far a job or a whole array has come. `blocked` means that a job that it depends on has failed."""

    state: str
    ended: bool
    blocked: bool
    exit_code: int | None
    job: Job

    @property
    def succeeded(self) -> bool:
        return self.state == "COMPLETED"

    def check(self) -> None:
        """Raises unless the job has completed: JobBlocked, JobFailed, or TimeoutError if it still may."""
        if self.blocked:
            raise JobBlocked("failed_precondition", f"job {self.job.label} cannot start, because a job that it depends on has failed")
        if not self.ended:
            raise TimeoutError(f"job {self.job.label} is still {self.state}")
        if not self.succeeded:
            raise JobFailed("failed_precondition", f"job {self.job.label} is {self.state}, with exit code {self.exit_code}: {self.job.message}")


class JobId(int):
    """A job's id. `repeated` says that an earlier submission had the key, so that nothing was submitted."""

    repeated = False


@dataclass(frozen=True)
class Evaluation:
    """What became of a checkpoint's evaluation. `state` is "waiting", "active", "ended" or "skipped".

    `message` says why it waits or was skipped, or in which state its job has ended.
    """

    state: str
    job_id: int | None
    message: str


@dataclass(frozen=True)
class Checkpoint:
    """An entry of a job's checkpoint ledger. `usable` means complete, and neither torn, pruned, skipped, abandoned nor another job's."""

    step: int
    path: str
    size_bytes: int
    usable: bool
    evaluation: Evaluation | None = None


def read_job(message: Message) -> Job:
    status = message.child("status")
    indexes = status.read("arrayIndexes", str)
    return Job(
        id=message.read("id", int),
        name=message.child("spec").read("name", str),
        key=status.read("idempotencyKey", str),
        state=status.read("state", str).removeprefix("JOB_STATE_"),
        message=status.read("sentence", str),
        restarts=status.read("restarts", int),
        is_array=status.read("arrayJobId", int) != 0,
        record=message.fields,
        array_index=int(indexes) if status.read("arrayJobId", int) and indexes.isdecimal() else None,
    )


def read_outcome(message: Message) -> Outcome:
    ended = message.read("ended", bool)
    return Outcome(
        state=message.read("state", str).removeprefix("JOB_STATE_"),
        ended=ended,
        blocked=message.read("blocked", bool),
        exit_code=message.read("exitCode", int) if ended else None,
        job=read_job(message.child("job")),
    )


def read_checkpoint(message: Message) -> Checkpoint:
    is_spoiled = any(message.read(flag, bool) for flag in ("torn", "pruned", "excluded", "skipped", "abandoned"))
    return Checkpoint(
        step=message.read("step", int),
        path=message.read("path", str),
        size_bytes=message.read("bytes", int),
        usable=message.read("verdict", str) == "CHECKPOINT_VERDICT_COMPLETE" and not is_spoiled,
        evaluation=read_evaluation(message.child("evaluation")),
    )


def read_evaluation(message: Message) -> Evaluation | None:
    if not message.fields:
        return None
    return Evaluation(message.word("state", "STATE_"), message.read("jobId", int) or None, message.read("message", str))
