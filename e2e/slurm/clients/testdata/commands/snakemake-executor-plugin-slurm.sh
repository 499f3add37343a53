run=8f14e45f-ceea-467f-a0e6-5f1c2b3d4e5f
expect '^([0-9]+);dev$' sbatch --parsable --job-name $run --output logs/%j.log --export=ALL --comment rule_a --clusters dev -t 5 \
  --qos=normal --mem-per-cpu 100 --nodes=1 --requeue --exclude=n1 --ntasks-per-gpu=1 --gpus=2 --cpus-per-task=1 -D "$PWD" --wrap='srun true'
job=$found
await "^$job\|COMPLETED$" sacct -X --parsable2 --clusters all --noheader --format=JobIdRaw,State \
  --starttime "$(date -d '2 days ago' +%Y-%m-%dT%H:00)" --endtime now --name $run
await "^$job\|COMPLETED$" squeue '--format=%i|%T' --states=all --noheader --name $run
expect '^n[2-4] *$' sacct -j "$job" -n -X -o nodelist%-256
expect '^ +$' sacct -j "$job.0" --format=Reason --noheader
expect "^$job\|$run\|[0-9:]{8}\|[0-9:.]+\|1\|2\|\|200M$nl" sacct --name=$run --parsable2 --noheader \
  --format=JobID,JobName,Elapsed,TotalCPU,NNodes,NCPUS,MaxRSS,ReqMem

scontrol create reservation ReservationName=workflow StartTime=now Duration=30 Nodes=n4 Users=root
expect '^([0-9]+)$' sbatch --parsable --job-name array --reservation=workflow -t 5 --gres=gpu:1 --array=1-2 /dev/stdin <<<$'#!/bin/sh\nsleep 600'
array=$found
for index in 1 2; do
  await "${array}_$index\|RUNNING" squeue '--format=%i|%T' --states=all --noheader --name array
done
scancel "${array}_1" "${array}_2" --clusters=all
await '^$' squeue --noheader --name array
scontrol delete ReservationName=workflow

expect 'MinJobAge += 300 sec' scontrol show config
for member in PartitionName=main MaxTime=UNLIMITED MaxNodes=UNLIMITED TotalCPUs=64 TotalNodes=4 'DefMemPer(CPU|Node)=' 'TRES=[^ ]*gres/gpu=32'; do
  expect "$member" scontrol show partition
done
expect '^ *root *$' sacctmgr -n -s list user root format=account%256
expect 'Account' sshare -U
