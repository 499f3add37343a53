# Cromwell takes the exit code of squeue as whether the job is alive.
expect 'Submitted batch job ([0-9]+)' sbatch -J cromwell_call -D "$PWD" -o stdout -e stderr -t 10 -p main -n 1 --mem-per-cpu=100 --wrap 'sleep 600'
job=$found
await_state "$job" RUNNING
squeue -j "$job" >/dev/null
if squeue -j 999999 2>/dev/null; then fail "squeue succeeds for an unknown job"; fi

# vector-inference and monarch
expect "^JobId=$job JobName=cromwell_call [^$nl]* JobState=RUNNING " scontrol show job "$job" --oneliner
expect "^ +$job +main " squeue --me --noheader
expect_json ".jobs[] | select(.job_id == $job) | .job_resources.nodes.allocation[0].name | startswith(\"n\")" squeue --json
scancel "$job"

# datatrove
echo $'#!/bin/sh\nscontrol show hostnames' >hosts.sh
sbatch --wait --export=ALL,RUN_OFFSET=0 --nodelist='n[1-2]' --output=hosts hosts.sh >/dev/null
expect "^n1${nl}n2$" cat hosts

# milatools
expect 'salloc: Granted job allocation ([0-9]+)' bash -c 'salloc --no-shell --nodelist=n3 2>&1'
job=$found
expect '^n3$' srun --ntasks=1 --overlap --quiet --jobid "$job" printenv SLURMD_NODENAME
expect "^$job$" squeue --me --nodelist n3 -ho %A

# slurm-buildkite
build=$(sbatch --parsable --hold --job-name=buildkite --comment=https://ci.example/builds/7 --wrap true)
expect "^https://ci.example/builds/7,$build$" squeue --name=buildkite --noheader --format=%k,%A
scancel --name=buildkite "$build" "$job"
await_state "$build" CANCELLED
await_state "$job" RUNNING
