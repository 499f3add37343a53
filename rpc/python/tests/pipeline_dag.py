"""Three stages that pass results along. e2e/interfaces/python runs them in Airflow."""

import os
from datetime import timedelta
from pathlib import Path

from airflow.sdk import DAG, Context

from muster_client.airflow import MusterJobOperator

DIRECTORY = os.environ["TEST_DIRECTORY"]


def record_worker(context: Context) -> None:
    """Tells the test which processes run the task: its own, and the executor's worker."""
    Path(DIRECTORY, context["ti"].task_id + ".pids").write_text(f"{os.getpid()} {os.getppid()}")


def make_stage(name: str, body: str, after: str = "") -> MusterJobOperator:
    return MusterJobOperator(
        task_id=name,
        credentials=DIRECTORY + "/credentials.json",
        script=f"#!/bin/sh\necho {name} >> runs\n{body}\n",
        args=["{{ ti.xcom_pull(task_ids='" + after + "')['value'] }}"] if after else [],
        env={"PATH": os.environ["PATH"]},
        work_dir=DIRECTORY,
        pre_execute=record_worker,
        retries=3,
        retry_delay=timedelta(seconds=1),
    )


with DAG("pipeline", is_paused_upon_creation=False):
    (
        make_stage("prepare", "muster output set value=data")
        >> make_stage("train", 'until [ -e finish ]; do sleep 0.1; done; muster output set value="$1+model"', after="prepare")
        >> make_stage("evaluate", '[ -e failed ] || { touch failed; exit 1; }; echo "$1+score" > result', after="train")
    )
