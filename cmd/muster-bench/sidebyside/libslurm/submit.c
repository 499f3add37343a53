// Submits held jobs through Slurm's C library, one job per call, until either limit is reached.
//
//     submit THREADS MAX_JOBS MAX_MILLISECONDS
//
// Prints the number of acknowledged jobs and the nanoseconds that they took.
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#include <slurm/slurm.h>
#include <slurm/slurm_errno.h>

static long long max_jobs, deadline;
static atomic_llong started, acknowledged;

static long long now_ns(void)
{
	struct timespec now;
	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.tv_sec * 1000000000LL + now.tv_nsec;
}

static void submit_held_job(void)
{
	// Slurm refuses a batch job without an environment.
	char *environment[] = {"PATH=/bin", NULL};
	job_desc_msg_t job;
	slurm_init_job_desc_msg(&job);
	job.name = "bench";
	job.script = "#!/bin/sh\nexec true\n";
	job.priority = 0; // held
	job.work_dir = "/tmp";
	job.std_out = "/dev/null";
	job.time_limit = 60;
	job.min_nodes = 1;
	job.num_tasks = 1;
	job.cpus_per_task = 1;
	job.user_id = getuid();
	job.group_id = getgid();
	job.environment = environment;
	job.env_size = 1;

	submit_response_msg_t *response = NULL;
	if (slurm_submit_batch_job(&job, &response) != SLURM_SUCCESS) {
		slurm_perror("slurm_submit_batch_job");
		_exit(1);
	}
	slurm_free_submit_response_response_msg(response);
}

static void *submit_until_limit(void *unused)
{
	while (now_ns() < deadline && atomic_fetch_add(&started, 1) < max_jobs) {
		submit_held_job();
		atomic_fetch_add(&acknowledged, 1);
	}
	return unused;
}

int main(int argc, char **argv)
{
	if (argc != 4 || atoi(argv[1]) < 1) {
		fprintf(stderr, "usage: submit THREADS MAX_JOBS MAX_MILLISECONDS\n");
		return 2;
	}
	int thread_count = atoi(argv[1]);
	pthread_t threads[thread_count];
	max_jobs = atoll(argv[2]);
	slurm_init(NULL);

	long long begin = now_ns();
	deadline = begin + atoll(argv[3]) * 1000000;
	for (int i = 0; i < thread_count; i++) {
		if (pthread_create(&threads[i], NULL, submit_until_limit, NULL) != 0) {
			fprintf(stderr, "cannot start thread %d\n", i);
			_exit(1);
		}
	}
	for (int i = 0; i < thread_count; i++)
		pthread_join(threads[i], NULL);
	printf("%lld %lld\n", atomic_load(&acknowledged), now_ns() - begin);
	return 0;
}
