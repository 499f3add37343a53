script worker.sh <<'END'

#SBATCH -J dask-worker
#SBATCH -e logs/dask-worker-%J.err
#SBATCH -o logs/dask-worker-%J.out
#SBATCH -p main
#SBATCH -A root
#SBATCH -n 1
#SBATCH -N 1
#SBATCH --cpus-per-task=2
#SBATCH --mem=573M
#SBATCH -t 00:30:00
echo "$SLURM_MEM_PER_NODE" >&2
sleep 600
END
expect '([0-9]+)' sbatch worker.sh
job=$found
await '^573$' cat "logs/dask-worker-$job.err"
scancel "$job"
await_state "$job" CANCELLED
