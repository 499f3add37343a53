"""dask-jobqueue starts two workers as jobs, computes on them, and cancels them."""
import os
import pathlib

from dask_jobqueue import SLURMCluster
from distributed import Client

from waiting import PATIENCE_S, run, wait_until

with SLURMCluster(cores=1, processes=1, memory="600MB", queue="main", walltime="00:10:00", log_directory="logs", nanny=False,
                  interface="lo", local_directory="scratch", death_timeout=PATIENCE_S, worker_extra_args=["--no-dashboard"],
                  scheduler_options={"dashboard": False, "dashboard_address": "127.0.0.1:0"}) as cluster, Client(cluster) as client:
    cluster.scale(jobs=2)
    client.wait_for_workers(2, timeout=PATIENCE_S)
    assert client.submit(sum, client.map(abs, range(-9, 0))).result() == 45
    jobs = sorted(client.run(os.getenv, "SLURM_JOB_ID").values())
    assert jobs == sorted(worker.job_id for worker in cluster.workers.values()), jobs

wait_until("the workers' jobs have ended", lambda: run("squeue", "--noheader", "--name=dask-worker") == "")
for job in jobs:
    assert "Start worker at" in pathlib.Path(f"logs/dask-worker-{job}.err").read_text()
