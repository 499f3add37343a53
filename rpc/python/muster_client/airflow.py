"""An operator for Airflow 3 that runs a batch script on Muster."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from airflow.exceptions import AirflowException
from airflow.sdk import BaseOperator

from ._client import Client
from ._errors import MusterError
from ._records import JSON

if TYPE_CHECKING:
    from airflow.sdk import Context

# An idempotency key has at most 256 bytes, and ends with a number.
MAX_PREFIX_BYTES = 240


class MusterJobOperator(BaseOperator):
    """Runs a script as a job, copies its output to the task's log, and returns its outputs as the task's XCom.

    A retry reattaches to the job of an earlier try, unless that job has failed. `credentials` is a file on the workers with the
    output of `muster token create --json`. The other arguments are those of Client.submit.
    """

    template_fields = ("script", "args", "env", "work_dir", "spec", "policy", "evaluate")

    def __init__(
        self,
        *,
        credentials: str,
        script: str,
        args: Sequence[str] = (),
        env: Mapping[str, str] | None = None,
        work_dir: str = "",
        spec: Mapping[str, JSON] | None = None,
        policy: str | Mapping[str, JSON] | None = None,
        evaluate: str | None = None,
        cancel_on_kill: bool = True,
        **operator_options: object,
    ) -> None:
        super().__init__(**operator_options)
        self.credentials = credentials
        self.script = script
        self.args = args
        self.env = env
        self.work_dir = work_dir
        self.spec = spec
        self.policy = policy
        self.evaluate = evaluate
        self.cancel_on_kill = cancel_on_kill
        self._job_id: int | None = None

    def execute(self, context: Context) -> Mapping[str, JSON]:
        client = Client.from_credentials(self.credentials)
        self._job_id = job_id = self._attach_or_submit(client, key_prefix(context))
        outcome = client.wait(job_id, timeout_s=0)
        while outcome.state == "PENDING" and not outcome.blocked:
            outcome = client.wait(job_id, timeout_s=10)
        is_array = outcome.job.is_array
        if not outcome.blocked and not is_array:
            self._copy_log(client, job_id)
        outcome = client.wait(job_id)
        if not outcome.succeeded:
            raise AirflowException(f"job {job_id} is {outcome.state}, with exit code {outcome.exit_code}: {outcome.job.message}")
        return {} if is_array else client.outputs(job_id)

    def on_kill(self) -> None:
        if self.cancel_on_kill and self._job_id is not None:
            Client.from_credentials(self.credentials).cancel(self._job_id)

    def _attach_or_submit(self, client: Client, prefix: str) -> int:
        """Numbers the jobs of a task instance in their keys, so that the cluster alone knows which one is current."""
        number = 0
        while True:
            number += 1
            job = client.find(key := f"{prefix}/{number}")
            if job is not None and not job.ended:
                self.log.info("Reattached to job %d", job.id)
                return job.id
            if job is not None and job.state != "COMPLETED":
                continue
            try:
                job_id = client.submit(
                    key, self.script, name=self.task_id, args=self.args, env=self.env, work_dir=self.work_dir, spec=self.spec,
                    policy=self.policy, evaluate=self.evaluate,
                )
            except MusterError as error:
                if error.code != "IDEMPOTENCY_KEY_REUSED":  # The completed job had another script or other arguments.
                    raise
                continue
            self.log.info("Reattached to job %d" if job_id.repeated else "Submitted job %d", job_id)
            return job_id

    def _copy_log(self, client: Client, job_id: int) -> None:
        try:
            for text in client.logs(job_id, follow=True):
                self.log.info("%s", text.rstrip("\n"))
        except MusterError as error:  # The job's result does not depend on it.
            self.log.warning("Cannot read the output of job %d: %s", job_id, error)


def key_prefix(context: Context) -> str:
    """Names a task instance. Clearing a finished run changes the name, so its jobs run again."""
    task, run = context["ti"], context["dag_run"]
    parts = ["airflow", task.dag_id, task.run_id, int(run.run_after.timestamp()), run.clear_number or 0, task.task_id, task.map_index]
    prefix = "/".join(map(str, parts))
    return prefix if len(prefix.encode()) <= MAX_PREFIX_BYTES else "airflow/" + hashlib.sha256(prefix.encode()).hexdigest()
