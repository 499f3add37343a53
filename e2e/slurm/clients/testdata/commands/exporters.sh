# The Prometheus exporters: one that parses text, and one that asks for JSON and falls back to a format that builds it.
start_job -A root -c 2 --mem 100 -w n1 -L matlab:1
held=$(sbatch --parsable --hold --wrap true)
expect " $job\|root\|RUNNING\|2" squeue -a -r -h -o ' %A|%a|%T|%C'
expect " $held,PENDING,JobHeld" squeue -a -r -h -o ' %A,%T,%r' --states=all
expect '^main$' squeue -a -r -h -o%P --states=PENDING
expect '^ 2/78/0/80$' sinfo -h -o ' %C'
expect ' 1,mixed' sinfo -h -o ' %D,%T'
expect 'main,2/62/0/64' sinfo -h -o%R,%C
expect '^n1 +100 +524288 +2/14/0/16 +mixed' sinfo -h -N -O NodeList,AllocMem,Memory,CPUsState,StateLong
expect '^root\|' sshare -n -P -o account,fairshare
if sacct -a -X --format=Allocgres 2>/dev/null; then fail "a field that Slurm has removed is accepted"; fi
for counter in 'Server thread count' 'Agent queue size' 'Last cycle' 'Mean cycle' 'Cycles per minute' 'Total backfilled jobs \(since last slurm start\)'; do
  expect "$counter: +[0-9]+" sdiag
done

expect_json ".jobs[] | select(.job_id == $job) | .job_state == [\"RUNNING\"] and .cpus.number == 2" squeue --json
expect_json '[.sinfo[].cpus.allocated] | add == 2' sinfo --json
expect_json '.statistics.jobs_running == 1' sdiag --json
expect_json '.licenses[0] | .LicenseName == "matlab" and .Used == 1 and .Total == 2' scontrol show lic --json
expect_json '.a == "root" and .cpu == 2' squeue --states=all -h -r -j "$job" -o '{"a": "%a", "id": %A, "end_time": "%e", "cpu": %C, "mem": "%m"}'
expect 'root\|root\|' sacctmgr show assoc format=User,Account,GrpCPU,GrpMem,GrpJobs,GrpSubmit --noheader --parsable2
