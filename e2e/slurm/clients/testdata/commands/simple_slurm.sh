expect 'Submitted batch job ([0-9]+)' sbatch <<'END'
#!/bin/sh

#SBATCH --job-name            simple
#SBATCH --time                0-00:10:00
#SBATCH --mem                 1G
#SBATCH --gres                gpu:1

srun sh -c 'echo ready; exec sleep 600'
END
job=$found
await ready cat "slurm-$job.out"
header='"JOBID","NAME","ST","TIME","TIME_LEFT","NODES","CPUS","MIN_MEMORY","TRES_PER_NODE","NODELIST\(REASON\)"'
expect "^$header$nl"'(.*'"$nl)?\"$job\""',"simple","R","[0-9:]+","[0-9:]+","1","1","1G","gres/gpu:1","n[1-4]"' \
  squeue --me -o '"%i","%j","%t","%M","%L","%D","%C","%m","%b","%R"'
SQUEUE_FORMAT='"%i","%j"' expect "\"$job\",\"simple\"" squeue --me
scancel --signal=TERM "$job"
await_state "$job" FAILED
start_job
scancel --me
await_state "$job" CANCELLED
