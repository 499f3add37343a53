script job.sh <<'END'
#SBATCH --job-name='sub mit'
#SBATCH --signal=USR2@90
#SBATCH --open-mode=append
#SBATCH --wckey=submitit
#SBATCH --array=0-4%1
#SBATCH --mem=1GB
#SBATCH --time=10
srun --unbuffered --output logs/%A_%a_%t.out --error logs/%A_%a_%t.err bash -c \
  'trap "echo TERM" TERM; trap "echo USR2" USR2; echo "ready ${SLURM_RESTART_COUNT:-0}"; while :; do sleep 0.1; done'
END
expect srun which srun
expect 'job ([0-9]+)' sbatch job.sh
array=$found log=logs/${found}_0_0.out
await 'ready 0' cat "$log"
held=$(sbatch --parsable --hold --mem=512MB --wrap true)
scancel "$held"
states=(sacct -o JobID,State,NodeList --parsable2 -j "$array" -j "$held")
expect "^JobID\|State\|NodeList$nl" "${states[@]}"
expect "$nl${array}_\[1-4%1\]\|PENDING\|None assigned" "${states[@]}"
expect "$nl${array}_0\|RUNNING\|n[1-4]" "${states[@]}"
expect "$nl$held\|CANCELLED by 0\|" "${states[@]}"
scancel "${array}_0" --signal SIGTERM
scancel "${array}_0" --signal USR2
await TERM cat "$log"
await USR2 cat "$log"
scancel "${array}_[1-4]"
scontrol requeue "${array}_0"
await 'ready 1' cat "$log"
scancel --signal=KILL --full "$array"
