script .command.run <<'END'
#SBATCH -J nf-ALIGN_(1)
#SBATCH -o command.log
#SBATCH --no-requeue
#SBATCH --signal B:USR2@30
#SBATCH -c 2
#SBATCH -t 00:10:00
#SBATCH --mem 100M
#SBATCH -p main
#SBATCH -A root
#SBATCH --array 0-1
touch "task-$SLURM_ARRAY_TASK_ID"
[ "$SLURM_ARRAY_TASK_ID" = 0 ] || sleep 600
END
expect '^Submitted batch job ([0-9]+)$' sbatch .command.run
array=$found
expect '^Submitted batch job ([0-9]+)$' sbatch --hold <.command.run
held=$found
await "${array}_0 CD" squeue --noheader -o '%i %t' -t all -p main -u root
await "${array}_1 R" squeue --noheader -o '%i %t' -t all --only-job-state
expect "${held}_\[0-1\] PD" squeue --noheader -o '%i %t' -t all -u root
await "task-0${nl}task-1" ls
scancel "${array}_1" "$held"
await "${array}_1 CA" squeue --noheader -o '%i %t' -t all -u root
