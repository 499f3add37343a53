sacct -X >/dev/null
script block.sh <<'END'
#SBATCH --nodes=2
#SBATCH --ntasks-per-node=1
#SBATCH --exclusive
#SBATCH --output=block.out
srun --ntasks 2 -l bash worker.sh
END
echo 'echo started; sleep 600' >worker.sh
expect 'Submitted batch job ([0-9]+)' sbatch block.sh
first=$found
expect 'Submitted batch job ([0-9]+)' sbatch --hold block.sh
second=$found
# Parsl takes a job that is not listed as completed, so there is no waiting here.
expect "^$first +(PENDING|RUNNING) *$nl$second +PENDING *$" sacct -X --noheader --format=jobid,state%20 --job "$first,$second"
await '1: started' cat block.out
expect "$first R" squeue --noheader --format='%i %t' --job "$first,$second"
scancel "$first" "$second"
await "^$first +CANCELLED by 0 *$nl$second +CANCELLED by 0" sacct -X --noheader --format=jobid,state%20 --job "$first,$second"
