expect_json '[.sinfo[].nodes.nodes[]] == ["n1", "n2", "n3", "n4"]' sinfo -N --partition=main --responding --json
expect '^n\[1-3\]$' scontrol show hostlistsorted n3,n1,n2
SBATCH_OUTPUT=%N.%x.%j.out SBATCH_ERROR=%N.%x.%j.err expect '^([0-9]+)$' \
  sbatch --parsable --job-name=check --nodelist=n2 --uid=root --chdir="$PWD" --wrap 'echo out; echo err >&2; exit 3'
job=$found
await "$nl$job\|FAILED\|3:0\|[A-Za-z]+\|$timestamp\|$timestamp" sacct -j "$job" --parsable2 --format=JobID,State,ExitCode,Reason,Start,End
await '^$' squeue -h -j "$job"
expect "^out${nl}err$" cat "n2.check.$job.out" "n2.check.$job.err"
expect_json '.jobs[0].exit_code.return_code.number == 3' scontrol show job "$job" --json

start_job --nodelist=n1
expect_json "any(.jobs[]; .job_id == $job)" env SLURMD_NODENAME=n1 scontrol listjobs --json
scontrol update NodeName=n4 State=drain Reason='[node_problem] check failed'
scontrol update NodeName=n4 Comment='checked today'
expect_json '.nodes[0] | (.state | index("DRAIN")) and .reason == "[node_problem] check failed" and .comment == "checked today"' scontrol show node n4 --json
scontrol update NodeName=n4 State=resume
# The agents of a local cluster cannot reboot, so the request is understood and refused.
expect 'has no reboot program' bash -c '! scontrol reboot n1 2>&1'
expect 'is UP' scontrol ping
expect '^SLURM_JWT=.+$' scontrol token
