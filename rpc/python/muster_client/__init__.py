"""A client of Muster's API for pipelines, and a heartbeat for trainings. It needs only the standard library."""

from ._client import Client
from ._errors import JobBlocked, JobFailed, MusterError, NotFound, PermissionDenied, TooLarge, Unavailable
from ._heartbeat import heartbeat
from ._records import JSON, Checkpoint, Job, JobId, Outcome

__all__ = [
    "JSON",
    "Checkpoint",
    "Client",
    "Job",
    "JobBlocked",
    "JobFailed",
    "JobId",
    "MusterError",
    "NotFound",
    "Outcome",
    "PermissionDenied",
    "TooLarge",
    "Unavailable",
    "heartbeat",
]
