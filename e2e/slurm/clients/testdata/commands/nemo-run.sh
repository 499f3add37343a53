# Its --container-* and --mpi=pmix options need images and libpmix, and have suites of their own.
script job.sh <<'END'
#SBATCH --job-name=nemo --output=out --nodes=1 --nodelist=n1
#SBATCH hetjob
#SBATCH --nodes=2 --nodelist=n[2-3]
set -e
scontrol show hostnames="$SLURM_JOB_NODELIST_HET_GROUP_1"
srun --het-group=1 --overlap --exact -A=root -p=main --wait=60 --kill-on-bad-exit=1 printenv SLURMD_NODENAME | sort
scontrol show job "$SLURM_JOB_ID" --json >job.json
END
held=$(sbatch --parsable --hold --wrap true)
expect '^([0-9]+)$' sbatch --requeue --parsable --dependency="afterany:$held" job.sh
job=$found
expect "^$job\+0\|(N/A|$timestamp)\|PENDING" squeue --start --noheader -j "$job" -o '%i|%S|%T'
expect "^$job" squeue -n nemo -h -o %A
expect '^PENDING' squeue -j "$job" -h -o %T
scontrol release "$held"
await "$nl$job\+0\|nemo\|main\|[^|]*\|1\|COMPLETED\|0:0" sacct --parsable2 -j "$job"
expect "^n2${nl}n3${nl}n2${nl}n3$" cat out
expect_json '.jobs[0].job_state == ["RUNNING"]' cat job.json
expect_json "any(.jobs[]; .job_id == $job and .state.current == [\"COMPLETED\"])" sacct --json -S1970-01-01-00:00:01
