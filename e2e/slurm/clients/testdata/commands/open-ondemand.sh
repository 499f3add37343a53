us=$'\x1f' rs=$'\x1e'
first=$(sbatch --parsable --hold --wrap true)
second=$(sbatch --parsable --hold --wrap true)
touch input
expect '^([0-9]+)$' sbatch -H --requeue -D "$PWD" --mail-user root --mail-type BEGIN,END -J sys/dashboard/jupyter -i input -o out -e err \
  -p main --priority 5 --begin "$(date -d '1 hour' +%Y-%m-%dT%H:%M:%S)" -A root -t 01:00:00 --qos normal --gpus-per-node 1 -n 2 \
  -d "after:$first:$second,afterok:$first" --export ALL,HOME --parsable <<<$'#!/bin/sh\ntrue'
job=$found
expect '^[0-9]+$' sbatch -H --no-requeue -a 1-3 --export NONE --parsable <<<$'#!/bin/sh\ntrue'

fields=(Account JobID BatchHost MinCpus NumCPUs MinTmpDisk NumNodes EndTime Dependency Feature ArrayJobID GroupName GroupID OverSubscribe
  Sockets JobArrayID Cores Name Threads Comment ArrayTaskID TimeLimit TimeLeft MinMemory TimeUsed ReqNodes NodeList Command Contiguous QOS
  Partition PriorityLong Reason StartTime StateCompact State UserName UserID Reservation SubmitTime WCKey Licenses CoreSpec Nice SchedNodes
  SCT WorkDir tres-alloc tres-per-node)
format=$(printf "%s:$us," "${fields[@]}")
row="([^$us$nl]*$us){${#fields[@]}}"
expect "^$row$nl$row$" squeue --all --states=all --noconvert -O "${format%,}" -u root -j "$job"
expect "${nl}root$us$job$us.*${us}sys/dashboard/jupyter$us.*${us}1:00:00$us.*${us}PD${us}PENDING${us}root$us.*${us}gres/gpu:1$us$" \
  squeue --all --states=all --noconvert -O "${format%,}" -j "$job"

expect '^[0-9]+/[0-9]+/0/5/[0-9]+/[0-9]+/0/80$' sinfo -aho %F/%C
expect "^n1 +gpu:h100:8 +gpu:h100:[0-8][^ ]* +[a-z]+ *$nl" sinfo -ahNO nodehost:100,gres:512,gresused:512,statelong
expect "^${rs}16${us}n1$us" sinfo -ho "$rs%c$us%n$us%f"
expect "(^|$nl)PartitionName=main [^$nl]*AllowAccounts=ALL [^$nl]*TRES=cpu=64," scontrol show part -o
scontrol release "$first"
await_state "$first" COMPLETED
later=$(sbatch --parsable --begin now+1hour --mem 2G --wrap true)
scontrol hold "$later"
expect '^JobHeld' squeue -h -j "$later" -o %r
scancel "$later"
expect "^root$us$later${us}CANCELLED by 0${us}2(.00)?G$" sacct -P --delimiter "$us" -n --units G --allocations -o user,jobid,state,reqmem \
  --state CA -j "$later" -S "$(date -d yesterday +%F)" -E "$(date -d tomorrow +%F)"
expect '^root\|' sacctmgr -nP show users withassoc format=account,qos where user=root cluster=dev
