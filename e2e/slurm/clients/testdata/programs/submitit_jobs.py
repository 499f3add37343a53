"""submitit returns the results of a multi-node job and of an array, and reports a failure and a cancellation."""
import submitit

from waiting import wait_until


def executor(**parameters):
    created = submitit.AutoExecutor(folder="logs/%j")  # the directory does not exist when the job is submitted
    assert created.cluster == "slurm", created.cluster
    created.update_parameters(name="sub mit", timeout_min=10, mem_gb=1, **parameters)
    return created


def describe_task():
    environment = submitit.JobEnvironment()
    return environment.global_rank, environment.node, environment.num_tasks, len(environment.hostnames)


def state(job):
    return job.get_info(mode="force").get("State")


ranks = executor(nodes=2, tasks_per_node=2, gpus_per_node=1, cpus_per_task=2).submit(describe_task)
squares = executor(slurm_array_parallelism=2).map_array(pow, [2, 3, 4], [2, 2, 2])
failing = executor().submit(divmod, 1, 0)
held = executor(slurm_additional_parameters={"hold": True}).map_array(abs, [1, 2, 3])

assert [state(job) for job in held] == ["PENDING"] * 3
held[1].cancel()
wait_until("one element is cancelled", lambda: state(held[1]).startswith("CANCELLED"))
assert [state(held[0]), state(held[2])] == ["PENDING"] * 2
held[0].cancel()
held[2].cancel()

assert ranks.results() == [(0, 0, 4, 2), (1, 0, 4, 2), (2, 1, 4, 2), (3, 1, 4, 2)], ranks.results()
assert [job.result() for job in squares] == [4, 9, 16]
assert "ZeroDivisionError" in str(failing.exception()), failing.exception()
wait_until("the jobs are completed", lambda: all(state(job) == "COMPLETED" for job in [ranks, *squares]))
wait_until("the failure is reported", lambda: state(failing) == "FAILED")
assert "Job completed successfully" in ranks.task(3).stdout()
