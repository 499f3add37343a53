"""Tests of the client against a real cluster. e2e/python starts one, and runs them."""

import os
import subprocess
import unittest
from pathlib import Path

from muster_client import Client, MusterError

DIRECTORY = os.environ["TEST_DIRECTORY"]
CREDENTIALS = Path(DIRECTORY, "credentials.json")
ENV = {"PATH": os.environ["PATH"]}
PATIENCE_S = 120


class ClientTest(unittest.TestCase):
    def setUp(self) -> None:
        self.client = Client.from_credentials(CREDENTIALS, give_up_after_s=PATIENCE_S)

    def submit(self, stage: str, body: str, after_ok: tuple[int, ...] = ()) -> int:
        return self.client.submit(f"{self.id()}/{stage}", "#!/bin/sh\n" + body, env=ENV, work_dir=DIRECTORY, after_ok=after_ok)

    def test_a_key_submits_once_and_finds_the_job(self) -> None:
        body = "#SBATCH -J named\necho grüß\nmuster output set model=best.pt"
        job_id = self.submit("a", body)
        self.assertEqual(self.submit("a", body), job_id)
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
        Path(DIRECTORY, "fail").touch()
        outcome = self.client.wait(second, PATIENCE_S)
        self.assertEqual((outcome.blocked, outcome.ended), (True, False))
        self.assertEqual(self.client.wait(first).exit_code, 3)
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
