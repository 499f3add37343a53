# Snakemake 7, and the Slurm profile for its --cluster option.
expect '^ *root *$' sacctmgr -n -s list user root format=account%20
expect "${nl}main\*" sinfo -o %P
expect "^([a-z0-9-]+)" sinfo -h -n n1 -o %f
feature=$found
expect 'job ([0-9]+)$' sbatch -J snakejob -o .snakemake/slurm_logs/rule_a/%j.log --export=ALL -A root -p main -t 5 -C "$feature" --mem 100 \
  --cpus-per-task=2 -D "$PWD" --wrap='srun -n1 --cpu-bind=q echo made'
job=$found
await "^$job\|COMPLETED$nl$job.batch\|COMPLETED$nl$job.0\|COMPLETED$" sacct -P -n --format=JobIdRaw,State -j "$job"
expect '^made$' cat ".snakemake/slurm_logs/rule_a/$job.log"
expect "(^|$nl) +root " sacct -nu root -o Account%20
expect 'JobState=COMPLETED ' scontrol show jobid -dd "$job"
expect "^$job\|COMPLETED\|0:0" sacct -P -b -j "$job" -n
expect "^JobId=$job [^$nl]* JobState=COMPLETED [^$nl]*$" scontrol -o show job "$job"
expect "^$feature$" sacct -XnP -j "$job" -o Constraints
