"""Tests of the client against a real cluster. e2e/interfaces/python starts one, and runs them."""

import os
import subprocess
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from unittest import mock

from muster_client import Client, JobBlocked, JobFailed, JobId, MusterError, NotFound, RoleFailed, TooLarge

DIRECTORY = os.environ["TEST_DIRECTORY"]
CREDENTIALS = Path(DIRECTORY, "credentials.json")
ENV = {"PATH": os.environ["PATH"]}
PATIENCE_S = 120

# TRAINING saves once. It then has a spike and crashes, or else waits for the file NAME.finish.
TRAINING = """#!/bin/bash
#SBATCH --account=project
step=$((MUSTER_CHECKPOINT_STEP + 1))
echo "step: $step  loss: 2.6"
echo "step: $((step + 1))  loss: 2.5"
mkdir -p $NAME/$step && echo weights > $NAME/$step/state
muster checkpoint commit --step $step $NAME/$step
if [ "$NAME $MUSTER_ATTEMPT" = "crashing 1" ]; then
    printf 'step: %d  loss: %s\\n' 3 6.25 4 2.4
    echo 'ValueError: the shard is empty' >&2
    exit 1
fi
until [ -e $NAME.finish ]; do sleep 0.1; done
"""


class ClientTest(unittest.TestCase):
    def setUp(self) -> None:
        self.client = Client.from_credentials(CREDENTIALS, give_up_after_s=PATIENCE_S)

    def submit(self, stage: str, body: str, after_ok: tuple[int, ...] = ()) -> JobId:
        return self.client.submit(f"{self.id()}/{stage}", "#!/bin/sh\n" + body, env=ENV, work_dir=DIRECTORY, after_ok=after_ok)

    def wait_until(self, holds: Callable[[], object]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not holds():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.2)

    def test_a_run_has_its_policy_its_evaluations_and_the_cause_of_its_crash(self) -> None:
        job_id = self.client.submit(
            "crashing", TRAINING, env={**ENV, "NAME": "crashing"}, work_dir=DIRECTORY, policy={"saves": {"dir": "crashing"}, "responses": {"nan-loss": "warn"}},
            evaluate='#!/bin/sh\nmuster output set of="$NAME $MUSTER_EVALUATE_STEP $SLURM_JOB_ACCOUNT"', evaluate_backlog=2,
        )
        self.wait_until(lambda: len(self.client.checkpoints(job_id)) == 2)
        self.client.set_policy(job_id, responses={"old-save": "off"}, limits={"standstill": 1200, "nan-lines": 7})
        Path(DIRECTORY, "crashing.finish").touch()
        outcome = self.client.wait(job_id, PATIENCE_S)
        self.assertEqual((outcome.state, outcome.job.intervention), ("COMPLETED", ""))
        for part in "NAN_LOSS', 'response': 'RESPONSE_WARN", "OLD_SAVE', 'response': 'RESPONSE_OFF", "'standstillS': 1200", "'nanLines': 7", "'backlog': 2":
            self.assertIn(part, str(outcome.job.record))

        first, second = self.client.attempts(job_id)
        self.assertEqual((first.failure, first.first_error, first.action), ("user-code", "ValueError: the shard is empty", "in-place"))
        self.assertIn(("crash", True), [(finding.kind, finding.acted) for finding in first.findings])
        self.assertIn((6.25, 3), [(sample.highest_loss, sample.highest_loss_step) for sample in first.samples])
        self.assertEqual((second.number, second.resume_step, second.failure, first.resume_step), (2, 1, "", None))
        self.assertEqual(self.client.protection(job_id)["saves"].answer, "yes")

        results = []
        for checkpoint in self.client.checkpoints(job_id):
            assert checkpoint.evaluation and checkpoint.evaluation.job_id, checkpoint
            self.client.wait(checkpoint.evaluation.job_id, PATIENCE_S).check()
            results.append(self.client.outputs(checkpoint.evaluation.job_id)["of"])
        self.assertEqual(results, ["crashing 1 project", "crashing 2 project"])

    def test_a_drill_shows_that_a_held_and_released_run_resumes(self) -> None:
        job_id = self.client.submit(
            "drilled", TRAINING, env={**ENV, "NAME": "drilled"}, work_dir=DIRECTORY, policy="saves: {dir: drilled}", spec={"hold": True}
        )
        self.assertEqual(self.client.attempts(job_id), [])
        self.client.release(job_id)
        self.wait_until(lambda: self.client.resume_point(job_id))
        self.client.drill(job_id)
        self.wait_until(lambda: self.client.protection(job_id)["resume"].answer == "yes")
        self.client.cancel(job_id)

    def test_a_service_is_found_by_name_until_it_ends(self) -> None:
        job_id = self.submit("service", "#SBATCH --job-name=web --service\nexec sleep 600")
        (address,) = self.client.addresses("web", job_id, wait=True)
        (role,) = self.client.roles(job_id)
        self.assertEqual((role.is_ready, role.replicas[0].state, role.addresses), (True, "ready", [address]))
        with self.assertRaisesRegex(NotFound, "its roles are web"):
            self.client.wait_ready("wbe", job_id)
        with self.assertRaisesRegex(MusterError, "the job's script"):
            self.client.scale("web", 2, job_id)
        self.client.cancel(job_id)
        self.client.wait(job_id, PATIENCE_S)
        with self.assertRaisesRegex(RoleFailed, "the job has ended"):
            self.client.wait_ready("web", job_id)

    def test_a_wrong_policy_or_evaluation_is_refused_with_its_cause(self) -> None:
        with self.assertRaisesRegex(MusterError, "policy:1.*nan-los"):
            self.client.submit("wrong", "#!/bin/sh", policy="responses: {nan-los: warn}")
        with self.assertRaises(TooLarge):
            self.client.submit("wrong", "#!/bin/sh", policy="#" * 70_000)
        with self.assertRaisesRegex(MusterError, "the evaluation job.*nosuch"):
            self.client.submit("wrong", "#!/bin/sh", evaluate="#!/bin/sh\n#SBATCH -p nosuch")
        with self.assertRaisesRegex(ValueError, "needs a script"):
            self.client.submit("wrong", "#!/bin/sh", evaluate_every=2)
        with self.assertRaisesRegex(ValueError, "standstill"):
            self.client.set_policy(1, limits={"stillstand": 60})
        with self.assertRaisesRegex(MusterError, "NAN_LOS"):
            self.client.set_policy(1, responses={"nan-los": "warn"})
        self.client.submit("one-policy", "#!/bin/sh", work_dir=DIRECTORY, policy="limits: {standstill: 2m}")
        with self.assertRaisesRegex(MusterError, "IDEMPOTENCY_KEY_REUSED"):
            self.client.submit("one-policy", "#!/bin/sh", work_dir=DIRECTORY, policy="limits: {standstill: 3m}")

    def test_a_key_submits_once_and_finds_the_job(self) -> None:
        body = "#SBATCH -J named\necho grüß\nmuster output set model=best.pt"
        job_id = self.submit("a", body)
        again = self.submit("a", body)
        self.assertEqual((again, again.repeated, job_id.repeated), (job_id, True, False))
        self.assertEqual("".join(self.client.logs(job_id, follow=True)), "grüß\n")
        outcome = self.client.wait(job_id, PATIENCE_S)
        self.assertEqual((outcome.succeeded, outcome.exit_code, outcome.job.name), (True, 0, "named"))
        self.assertEqual(self.client.outputs(job_id), {"model": "best.pt"})
        self.assertEqual(self.client.find(outcome.job.key), outcome.job)
        self.assertIsNone(self.client.find("never used"))
        with self.assertRaisesRegex(MusterError, "IDEMPOTENCY_KEY_REUSED"):
            self.submit("a", "other work")

    def test_a_stage_after_a_failed_one_is_blocked_and_can_be_cancelled(self) -> None:
        first = self.submit("a", "until [ -e fail ]; do sleep 0.1; done; exit 3")
        second = self.submit("b", "true", after_ok=(first,))
        self.assertFalse(self.client.wait(second, timeout_s=0).blocked)
        with self.assertRaises(TimeoutError):
            next(self.client.logs(second, follow=True, timeout_s=0.1))
        Path(DIRECTORY, "fail").touch()
        outcome = self.client.wait(second, PATIENCE_S)
        self.assertEqual((outcome.blocked, outcome.ended), (True, False))
        self.assertEqual(self.client.wait(first).exit_code, 3)
        with self.assertRaises(JobBlocked):
            next(self.client.logs(second, follow=True, timeout_s=PATIENCE_S))
        with self.assertRaisesRegex(JobFailed, "exit code 3"):
            self.client.outputs(first)
        self.client.cancel(second)
        self.client.cancel(second)
        self.assertEqual(self.client.wait(second, PATIENCE_S).state, "CANCELLED")

    def test_a_restart_runs_the_new_script_once_for_each_key(self) -> None:
        job_id = self.submit("a", "#SBATCH --requeue\necho first; muster notice --wait")
        pieces = self.client.logs(job_id, follow=True)
        self.assertEqual(next(pieces), "first\n")
        script = '#!/bin/sh\necho "$MUSTER_ATTEMPT $SEED $1"; until [ -e restarted ]; do sleep 0.1; done'
        self.client.restart("fix", job_id, script=script, args=["a b"], env={"SEED": "2"})
        self.assertIn("2 2 a b\n", (piece[-8:] for piece in pieces))
        self.client.restart("fix", job_id, script=script)
        with self.assertRaisesRegex(MusterError, "no complete checkpoint of step 5"):
            self.client.restart("back", job_id, from_step=5)
        Path(DIRECTORY, "restarted").touch()
        self.assertTrue(self.client.wait(job_id, PATIENCE_S).succeeded)
        self.assertNotIn("3 2 a b", "".join(pieces))

    def test_logs_follow_a_restart_that_overwrites_the_file(self) -> None:
        first = "echo first; until [ -e requeue ]; do sleep 0.1; done; scontrol requeue $SLURM_JOB_ID; exec sleep 600"
        job_id = self.submit("a", f'#SBATCH --open-mode=truncate\n[ -n "$SLURM_RESTART_COUNT" ] || {{ {first}; }}\necho the second attempt')
        pieces = self.client.logs(job_id, follow=True)
        self.assertEqual(next(pieces), "first\n")
        Path(DIRECTORY, "requeue").touch()
        self.assertTrue(self.client.wait(job_id, PATIENCE_S).succeeded)
        self.assertRegex("".join(pieces), "^muster: attempt 2 .*\nthe second attempt\n$")

    def test_an_array_is_not_mistaken_for_one_of_its_elements(self) -> None:
        job_id = self.submit("a", '#SBATCH -a 1-3\n[ "$SLURM_ARRAY_TASK_ID" != 2 ]')
        outcome = self.client.wait(job_id, PATIENCE_S)
        found = self.client.find(f"{self.id()}/a")
        self.assertEqual((outcome.state, found and found.state), ("FAILED", "FAILED"))
        with self.assertRaisesRegex(ValueError, "array_index"):
            next(self.client.logs(job_id))

    def test_a_watched_array_ends_with_its_last_element(self) -> None:
        job_id = self.submit("a", '#SBATCH -a 0-2\n[ "$SLURM_JOB_ID" = "$SLURM_ARRAY_JOB_ID" ] || { sleep 2; exit 1; }')
        failed = set()
        for job in self.client.watch([job_id]):
            if job.id == job_id and job.ended:
                break
            if job.state == "FAILED":
                failed.add(job.array_index)
        self.assertEqual((job.state, job.array_index), ("FAILED", None))
        self.assertTrue(failed and failed < {0, 1, 2}, failed)

    def test_watch_makes_no_call_for_each_job(self) -> None:
        job_ids = [self.submit(str(number), "#SBATCH --hold") for number in range(3)]
        with mock.patch.object(self.client._transport, "call", wraps=self.client._transport.call) as call:
            self.assertEqual(next(self.client.watch(job_ids)).id, job_ids[0])
        self.assertEqual(call.call_count, 1)
        self.assertRaises(NotFound, next, self.client.watch([*job_ids, 999_999]))
        for job_id in job_ids:
            self.client.cancel(job_id)

    def test_arguments_of_a_wrong_type_are_refused_by_name(self) -> None:
        mistakes: dict[str, dict[str, object]] = {
            r"env\['RATE'\] must be str, not float": {"env": {"RATE": 0.1}},
            "args must be a list of str, not str": {"args": "--fast"},
            r"after_ok\[0\] must be int, not str": {"after_ok": ["7"]},
            r"spec\['resources'\]\['nodeList'\] must be": {"spec": {"resources": {"nodeList": {"n1"}}}},
        }
        for message, arguments in mistakes.items():
            with self.assertRaisesRegex(TypeError, message):
                self.client.submit("wrong", "#!/bin/sh", **arguments)  # type: ignore[arg-type]
        self.client.wait(self.client.submit("path", "#!/bin/sh", work_dir=Path(DIRECTORY)), PATIENCE_S).check()

    def test_each_cause_has_one_exception(self) -> None:
        for call in self.client.wait, self.client.cancel, self.client.outputs, lambda job_id: next(self.client.watch([job_id])):
            self.assertRaises(NotFound, call, 999_999)
        for megabytes in 5, 40:
            self.assertRaises(TooLarge, self.submit, "large", "#" * (megabytes << 20))

    def test_checkpoints_are_listed(self) -> None:
        job_id = self.submit("a", "#SBATCH --checkpoint-dir=saves\nmkdir -p saves/7; echo w > saves/7/w; muster checkpoint commit --step 7 saves/7")
        self.assertTrue(self.client.wait(job_id, PATIENCE_S).succeeded, "".join(self.client.logs(job_id)))
        checkpoints = self.client.checkpoints(job_id)
        self.assertEqual([(each.step, each.path, each.usable) for each in checkpoints], [(7, DIRECTORY + "/saves/7", True)])
        self.assertEqual(self.client.resume_point(job_id), checkpoints[0])

    def test_mistakes_fail_at_once_and_name_their_cause(self) -> None:
        with self.assertRaisesRegex(MusterError, "PARTITION_UNKNOWN.*nosuch"):
            self.submit("a", "#SBATCH -p nosuch\ntrue")
        with self.assertRaisesRegex(MusterError, "invalid_argument.*nodez"):
            self.client.submit("typo", "#!/bin/sh", spec={"nodez": 1})
        with self.assertRaisesRegex(MusterError, "JOB_UNKNOWN"):
            self.client.cancel(999_999)
        with self.assertRaisesRegex(ValueError, "muster token create"):
            Client.from_credentials(__file__)

    def test_watch_continues_after_its_controller_is_killed(self) -> None:
        job_id = self.submit("a", "until [ -e finish ]; do sleep 0.1; done")
        states = []
        for job in self.client.watch([job_id]):
            if job.state == "RUNNING" and "RUNNING" not in states:
                subprocess.run(["muster", "dev", "kill", os.environ["TEST_FIRST_CONTROLLER"], "--dir", DIRECTORY], check=True)
                Path(DIRECTORY, "finish").touch()
            states.append(job.state)
            if job.ended:
                break
        self.assertEqual(states[-1], "COMPLETED")
        self.assertIn("RUNNING", states)
