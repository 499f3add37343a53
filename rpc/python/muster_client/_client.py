"""The operations that a pipeline needs."""

from __future__ import annotations

import base64
import codecs
import json
import math
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Literal

from ._errors import MusterError, NotFound, RoleFailed, check_items, check_json, check_type, check_values, error_for
from ._records import JSON, Checkpoint, Job, JobId, Message, Outcome, read_checkpoint, read_job, read_outcome
from ._roles import JobRoles, Role
from ._runs import Attempt, ProtectionCheck, read_attempt, read_protection, write_policy_change
from ._transport import POLL_S, Failover, Transport, logger, new_request_id

NONE = type(None)


class Client:
    """A cluster, as one user. Every call is retried on the next controller, for up to `give_up_after_s` of failures."""

    def __init__(self, controllers: Sequence[str], ca_pem: str, token: str, *, give_up_after_s: float = 600) -> None:
        self._transport = Transport(controllers, ca_pem, token, give_up_after_s)

    @classmethod
    def from_credentials(cls, path: str | os.PathLike[str], *, give_up_after_s: float = 600) -> Client:
        """Reads a file with the output of `muster token create --json`."""
        try:
            credentials = json.loads(Path(path).read_bytes())
            controllers, ca_pem, token = credentials["controllers"], credentials["caPem"], credentials["token"]
        except (ValueError, KeyError, TypeError) as error:
            raise ValueError(f"{path} is not the output of `muster token create --json`: {error!r}") from None
        return cls(controllers, ca_pem, token, give_up_after_s=give_up_after_s)

    def submit(
        self,
        key: str,
        script: str,
        *,
        name: str = "",
        args: Sequence[str] = (),
        env: Mapping[str, str] | None = None,
        work_dir: str | os.PathLike[str] = "",
        after_ok: Sequence[int] = (),
        after_ready: Sequence[int] = (),
        after_eval: Sequence[int] = (),
        spec: Mapping[str, JSON] | None = None,
        policy: str | Mapping[str, JSON] | None = None,
        evaluate: str | None = None,
        evaluate_every: int | None = None,
        evaluate_backlog: int | None = None,
    ) -> JobId:
        """Submits a batch script with its #SBATCH lines, and returns the job's id. A repeated key returns the first job.

        The job's environment is `env` alone. `spec` sets further fields of the API's JobSpec, by their JSON names.

        The other arguments are sbatch's options of those names, with contents in place of files. `policy` is the text of a policy
        file, or its keys and values. `evaluate` is the script to run for each checkpoint, which gets `env` too.
        """
        for argument, text in ("key", key), ("script", script), ("name", name):
            check_type(argument, text, str)
        check_items("args", args, str)
        check_values("env", env, str)
        check_type("work_dir", work_dir, str, os.PathLike)
        check_items("after_ok", after_ok, int)
        check_items("after_ready", after_ready, int)
        check_items("after_eval", after_eval, int)
        check_type("spec", spec, Mapping, NONE)
        check_json("spec", spec)
        check_type("policy", policy, str, Mapping, NONE)
        check_json("policy", policy)
        check_type("evaluate", evaluate, str, NONE)
        for argument, content in ("policy", policy), ("evaluate", evaluate):
            if content == "":
                raise ValueError(f"{argument} is empty; pass the contents of a file, or None")
        for argument, count in ("evaluate_every", evaluate_every), ("evaluate_backlog", evaluate_backlog):
            check_type(argument, count, int, NONE)
            if count is not None and (evaluate is None or count < 1):
                raise ValueError(f"{argument} must be at least 1, and needs a script in evaluate")
        if not key:
            raise ValueError("a job needs a key, such as 'run-7/train', so that a retry cannot submit it twice")
        awaited = {"OK": after_ok, "READY": after_ready, "EVALUATIONS": after_eval}
        dependencies: list[JSON] = [{"kind": "DEPENDENCY_KIND_AFTER_" + kind, "jobId": job_id} for kind, ids in awaited.items() for job_id in ids]
        fields: dict[str, JSON] = {"name": name, "args": list(args), "workDir": os.fspath(work_dir), "dependencies": dependencies, **(spec or {})}
        job: dict[str, JSON] = {"idempotencyKey": key, "scriptText": script, "applyDirectives": True, "env": dict(env or {}), "spec": fields}
        if policy is not None:
            job["policyText"] = policy if isinstance(policy, str) else json.dumps(policy, ensure_ascii=False, sort_keys=True)
        if evaluate is not None:
            job["evaluation"] = {"scriptText": evaluate, "applyDirectives": True, "env": job["env"]}
        if evaluate_every or evaluate_backlog:
            fields["evaluation"] = {"every": evaluate_every, "backlog": evaluate_backlog}
        result = self._transport.call("JobService/SubmitJobs", {"jobs": [job]}).children("results")[0]
        if (refusal := result.child("refusal")).fields:
            raise error_for(refusal.read("reason", str), refusal.read("sentence", str))
        for warning in result.items("warnings"):
            logger.warning("%s: %s", key, warning)
        job_id = JobId(result.read("jobId", int))
        job_id.repeated = result.read("repeated", bool)
        return job_id

    def find(self, key: str) -> Job | None:
        """Returns the job that this user has submitted under a key, if there is one. An array has its state as a whole."""
        check_type("key", key, str)
        try:
            job = read_job(self._transport.call("JobService/GetJob", {"idempotencyKey": key}).child("job"))
            return self._as_whole_array(job) if job.is_array else job
        except NotFound:
            return None

    def _as_whole_array(self, job: Job) -> Job:
        array_id = Message(job.record).child("status").read("arrayJobId", int)
        return replace(job, id=array_id, state=self.wait(array_id, timeout_s=0).state, array_index=None)

    def wait(self, job_id: int, timeout_s: float = math.inf) -> Outcome:
        """Returns when a job or a whole array has ended or is blocked, or when the time is up. A restart is no end."""
        check_type("job_id", job_id, int)
        check_type("timeout_s", timeout_s, int, float)
        deadline = time.monotonic() + timeout_s
        while True:
            poll_s = math.ceil(min(max(deadline - time.monotonic(), 0), POLL_S))
            outcome = read_outcome(self._transport.call("WaitService/WaitJob", {"jobId": job_id, "timeoutS": poll_s, "untilBlocked": True}))
            if outcome.ended or outcome.blocked or time.monotonic() >= deadline:
                return outcome

    def watch(self, job_ids: Sequence[int]) -> Iterator[Job]:
        """Yields the present state of some jobs and then every change, without end. Quick changes may be merged, and a state repeated.

        A record with an array's id is the whole array. It follows the changes of the other elements, which have ids of their own.
        """
        check_items("job_ids", job_ids, int)
        if not job_ids:
            raise ValueError("name the jobs to watch")
        watched = set(job_ids)
        for jobs in self._watch_records(job_ids):
            arrays: dict[int, Job] = {}
            for job in jobs:
                array_id = Message(job.record).child("status").read("arrayJobId", int)
                if array_id in watched:
                    arrays[array_id] = job
                if job.id != array_id:
                    yield job
            for array in map(self._as_whole_array, arrays.values()):
                if array.ended:  # That answer is newer than the stream, which may not have the elements' ends yet.
                    elements, _ = self._list_jobs({"jobIds": [array.id]})
                    yield from (element for element in elements if element.id != array.id)
                yield array

    def _watch_records(self, job_ids: Sequence[int]) -> Iterator[list[Job]]:
        job_filter: JSON = {"jobIds": list(job_ids)}
        jobs, revision = self._list_jobs(job_filter)  # A list also has the jobs that were archived.
        self._check_listed(job_ids, jobs)
        yield jobs
        failover = Failover(self._transport)
        while True:
            if revision is None:
                jobs, revision = self._list_jobs(job_filter)
                yield jobs
            try:
                with closing(self._transport.stream("JobService/WatchJobs", {"filter": job_filter, "after": revision})) as messages:
                    for message in messages:
                        failover = Failover(self._transport)
                        if message.read("relist", bool):
                            revision = None
                            break
                        yield [read_job(job) for job in message.children("jobs")]
                        revision = message.fields.get("revision", revision)
            except MusterError as error:
                failover.recover(error)

    def _check_listed(self, job_ids: Sequence[int], jobs: list[Job]) -> None:
        listed = {job.id for job in jobs} | {Message(job.record).child("status").read("arrayJobId", int) for job in jobs}
        for job_id in job_ids:
            if job_id == 0 or job_id not in listed:
                self.wait(job_id, timeout_s=0)  # It raises NotFound, with the cluster's reason.

    def _list_jobs(self, job_filter: JSON) -> tuple[list[Job], JSON]:
        """Returns the jobs, and the revision of the first page: no later change is missed from there."""
        pages = [self._transport.call("JobService/ListJobs", {"filter": job_filter})]
        while token := pages[-1].read("nextToken", str):
            pages.append(self._transport.call("JobService/ListJobs", {"filter": job_filter, "page": {"token": token}}))
        return [read_job(job) for page in pages for job in page.children("jobs")], pages[0].child("info").child("revision").fields

    def logs(
        self, job_id: int, *, follow: bool = False, stderr: bool = False, array_index: int | None = None, timeout_s: float = math.inf
    ) -> Iterator[str]:
        """Yields the script's output in pieces. With `follow` it waits for more until the job has ended, through restarts.

        It raises JobBlocked if the job cannot start, and TimeoutError after `timeout_s`.
        """
        check_type("job_id", job_id, int)
        check_type("array_index", array_index, int, NONE)
        check_type("timeout_s", timeout_s, int, float)
        deadline = time.monotonic() + timeout_s
        decoder = codecs.getincrementaldecoder("utf-8")(errors="replace")
        job = self._get_job(job_id).child("job")
        if array_index is None and job.child("status").read("arrayJobId", int) == job_id:
            raise ValueError(f"job {job_id} is an array; name an element with array_index")
        truncates = job.child("spec").read("openTruncate", bool) and not job.child("spec").read("openAppend", bool)
        offset = attempt = 0
        while True:
            request: dict[str, JSON] = {"jobId": job_id, "arrayIndex": array_index, "stderr": stderr, "offset": offset, "raw": True}
            if follow and offset == 0 and (outcome := self._look_at(job_id, array_index)).blocked:
                outcome.check()
            wait_s = math.ceil(min(max(deadline - time.monotonic(), 0), POLL_S)) if follow else 0
            piece = self._transport.call("LogService/ReadLog", {**request, "waitS": wait_s})
            before, attempt = attempt, piece.read("attempt", int) or attempt
            if truncates and attempt != before and piece.read("offset", int) > 0 and before > 0:
                offset = 0  # The new attempt has overwritten the file.
                continue
            offset = piece.read("nextOffset", int)
            is_last = piece.read("end", bool) or (not follow and offset >= piece.read("size", int))
            if text := decoder.decode(base64.b64decode(piece.read("data", str)), final=is_last):
                yield text
            if is_last:
                return
            if time.monotonic() >= deadline:
                raise TimeoutError(f"the output of job {job_id} has not ended within {timeout_s} s")

    def _look_at(self, job_id: int, array_index: int | None) -> Outcome:
        return read_outcome(self._transport.call("WaitService/WaitJob", {"jobId": job_id, "arrayIndex": array_index, "timeoutS": 0, "untilBlocked": True}))

    def cancel(self, job_id: int) -> None:
        """Cancels a job or a whole array. One that has ended is left as it is."""
        check_type("job_id", job_id, int)
        for refusal in self._transport.call("JobService/CancelJobs", {"filter": {"jobIds": [job_id]}}).children("refusals"):
            if refusal.read("reason", str) != "JOB_ENDED":
                raise error_for(refusal.read("reason", str), refusal.read("sentence", str))

    def restart(
        self,
        key: str,
        job_id: int,
        *,
        script: str | None = None,
        args: Sequence[str] | None = None,
        env: Mapping[str, str | None] | None = None,
        from_step: int | None = None,
        reason: str = "",
        options: Mapping[str, JSON] | None = None,
    ) -> None:
        """Lets a batch job save, and restarts it on its nodes. A key that the job has had before changes nothing.

        `env` changes variables, and None removes one. `from_step` rolls back to that checkpoint. The script's #SBATCH lines are not read:
        `options` sets further fields of the API's RestartRequest, such as `recovery`, by their JSON names.
        """
        check_type("key", key, str)
        check_type("job_id", job_id, int)
        check_type("script", script, str, NONE)
        check_items("args", () if args is None else args, str)
        check_values("env", env, str, NONE)
        check_type("from_step", from_step, int, NONE)
        check_type("reason", reason, str)
        check_type("options", options, Mapping, NONE)
        check_json("options", options)
        if not key:
            raise ValueError("a restart needs a key, such as 'new-loader', so that a retry cannot restart the job twice")
        changes: list[JSON] = [name if value is None else f"{name}={value}" for name, value in (env or {}).items()]
        restart: dict[str, JSON] = {"idempotencyKey": key, "environmentChanges": changes, "fromStep": from_step, "reason": reason, **(options or {})}
        if script is not None:
            restart["script"] = base64.b64encode(script.encode() or b" ").decode()  # An empty one would mean no change.
        if args is not None:
            restart["arguments"] = {"args": list(args)}
        self._update(job_id, {"restart": restart})

    def release(self, job_id: int) -> None:
        """Lets a held job start again, or ends its pause between two retries."""
        self._update(job_id, {"requestId": new_request_id(), "hold": False})

    def drill(self, job_id: int, kind: Literal["crash", "notice"] = "crash") -> None:
        """Kills a rank of a job that has saved, or gives it a notice, to test its recovery.

        It returns at once. `protection` has the result when the next attempt has trained.
        """
        if kind not in ("crash", "notice"):
            raise ValueError(f"kind must be 'crash' or 'notice', not {kind!r}")
        self._update(job_id, {"requestId": new_request_id(), "restart": {"drill": "KIND_" + kind.upper()}})

    def set_policy(
        self, job_id: int, *, observe: bool | None = None, responses: Mapping[str, str] | None = None, limits: Mapping[str, int] | None = None
    ) -> None:
        """Changes what Muster may do to a job, without a restart, as `muster policy set` does.

        The names are those of a policy file, as in `responses={"nan-loss": "warn"}, limits={"standstill": 1200}`. Times are in seconds.
        """
        self._update(job_id, {"requestId": new_request_id(), "policy": write_policy_change(observe, responses, limits)})

    def roles(self, job: int | None = None) -> list[Role]:
        """Returns the roles of a job with their replicas. Here and in the other calls on roles, `job` defaults to the enclosing job."""
        return JobRoles(self._transport, job).read_all()

    def addresses(self, role: str, job: int | None = None, wait: bool = False) -> list[str]:
        """Returns HOST:PORT of each ready replica, which may be none. With `wait`, it first waits as `wait_ready` does."""
        return (self.wait_ready(role, job) if wait else JobRoles(self._transport, job).read(role)).addresses

    def wait_ready(self, role: str, job: int | None = None, *, timeout_s: float | None = None) -> Role:
        """Returns when a role is ready. It raises RoleFailed if that cannot happen any more.

        It raises TimeoutError after `timeout_s`, or by default when the job has run for the role's ready timeout.
        """
        check_type("timeout_s", timeout_s, int, float, NONE)
        return JobRoles(self._transport, job).wait(role, lambda now: now.is_ready, timeout_s)

    def scale(self, role: str, replicas: int, job: int | None = None, *, wait: bool = True, timeout_s: float | None = None) -> Role:
        """Changes the number of replicas of a running service, and waits until all are ready. After a TimeoutError the request stands."""
        check_type("replicas", replicas, int)
        if replicas < 1:
            raise ValueError("replicas must be at least 1")
        roles = self._change_role(role, job, {"replicas": replicas}, timeout_s)
        return roles.wait(role, lambda now: not wait or (not now.is_changing and len(now.addresses) >= now.wanted), timeout_s)

    def update_role(self, role: str, args: Sequence[str] = (), job: int | None = None, *, wait: bool = True, timeout_s: float = math.inf) -> Role:
        """Replaces the replicas of a running service one by one, with the program in `args` or with the same one.

        It raises RoleFailed if the cluster gives the update up, after which the replicas return to the old program.
        """
        check_items("args", args, str)
        roles = self._change_role(role, job, {"args": list(args)}, timeout_s)
        result = roles.wait(role, lambda now: not wait or bool(now.update_message) or (now.is_ready and not now.is_changing), timeout_s)
        if result.update_message:
            raise RoleFailed("failed_precondition", f"the update of the role {role} has failed: {result.update_message}")
        return result

    def _change_role(self, role: str, job: int | None, change: Mapping[str, JSON], timeout_s: float | None) -> JobRoles:
        check_type("timeout_s", timeout_s, int, float, NONE)
        roles = JobRoles(self._transport, job)
        roles.bind_to_attempt(role)
        self._update(roles.job, {"requestId": new_request_id(), "role": {"name": role, **change}})
        return roles

    def _update(self, job_id: int, change: Mapping[str, JSON]) -> None:
        check_type("job_id", job_id, int)
        for refusal in self._transport.call("JobService/UpdateJob", {"jobIds": [job_id], **change}).children("refusals"):
            raise error_for(refusal.read("reason", str), refusal.read("sentence", str))

    def attempts(self, job_id: int) -> list[Attempt]:
        """Returns a job's attempts, oldest first, each with the cause of its end. An array's id names only the element that has it."""
        return [read_attempt(attempt) for attempt in self._get_job(job_id).children("attempts")]

    def protection(self, job_id: int) -> dict[str, ProtectionCheck]:
        """Returns what a job would survive, by question: "saves", "resume", "hangs", "nans", "crash" and "notice".

        It is empty for a job that asks for no recovery and shows no training.
        """
        return read_protection(self._get_job(job_id).child("protection"))

    def _get_job(self, job_id: int) -> Message:
        check_type("job_id", job_id, int)
        return self._transport.call("JobService/GetJob", {"jobId": job_id})

    def outputs(self, job_id: int, *, array_index: int | None = None) -> Mapping[str, JSON]:
        """Returns what a completed job has published with `muster output set`. For any other job it raises as Outcome.check does."""
        check_type("job_id", job_id, int)
        check_type("array_index", array_index, int, NONE)
        encoded = self._transport.call("JobService/GetOutputs", {"jobId": job_id, "arrayIndex": array_index}).read("json", str)
        if not encoded:
            self._look_at(job_id, array_index).check()
        outputs: Mapping[str, JSON] = json.loads(base64.b64decode(encoded) or b"{}")
        return outputs

    def checkpoints(self, job_id: int) -> list[Checkpoint]:
        """Returns a job's checkpoints, oldest first."""
        return [read_checkpoint(entry) for entry in self._list_checkpoints(job_id).children("checkpoints")]

    def resume_point(self, job_id: int) -> Checkpoint | None:
        """Returns the checkpoint from which the job would resume."""
        entry = self._list_checkpoints(job_id).child("resume")
        return read_checkpoint(entry) if entry.fields else None

    def _list_checkpoints(self, job_id: int) -> Message:
        check_type("job_id", job_id, int)
        return self._transport.call("CheckpointService/ListCheckpoints", {"jobId": job_id})
