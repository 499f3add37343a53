"""A client of Muster's API for pipelines. It needs only the standard library."""

from ._client import Client
from ._records import JSON, Checkpoint, Job, MusterError, Outcome

__all__ = ["JSON", "Checkpoint", "Client", "Job", "MusterError", "Outcome"]
