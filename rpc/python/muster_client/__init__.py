"""A client of Muster's API for pipelines, and a heartbeat for trainings. It needs only the standard library."""

from ._client import Client
from ._errors import JobBlocked, JobFailed, MusterError, NotFound, PermissionDenied, RoleFailed, TooLarge, Unavailable
from ._heartbeat import heartbeat
from ._records import JSON, Checkpoint, Evaluation, Job, JobId, Outcome
from ._roles import Replica, Role
from ._runs import Attempt, Finding, ProtectionCheck, Sample

__all__ = [
    "JSON",
    "Attempt",
    "Checkpoint",
    "Client",
    "Evaluation",
    "Finding",
    "Job",
    "JobBlocked",
    "JobFailed",
    "JobId",
    "MusterError",
    "NotFound",
    "Outcome",
    "PermissionDenied",
    "ProtectionCheck",
    "Replica",
    "Role",
    "RoleFailed",
    "Sample",
    "TooLarge",
    "Unavailable",
    "heartbeat",
]
