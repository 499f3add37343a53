#!/bin/bash
#SBATCH --job-name=rl
#SBATCH --nodes=3
#SBATCH --group-size=1
#SBATCH --spares=1
#SBATCH --auto-resume
#SBATCH --ntasks-per-node=1
#SBATCH --cpus-per-task=1
#SBATCH --output=%x-%j.out

# Reinforcement learning with Ray: sbatch rl.sbatch python rl.py ITERATIONS WORKERS
# The first node has Ray's head and the trainer. Each other node is a replica group with rollout workers. When such a
# node dies, Muster starts Ray on a spare and Ray restarts the actors there, while the trainer keeps its process.
# Each node needs its own /tmp, because Ray's nodes would take each other's sockets.
set -eu

# A step is told the first node's address, and a port that no other job there has.
RAY_ADDRESS=$(srun --no-replace bash -c 'echo "$MASTER_ADDR:$MASTER_PORT"' | uniq)
export RAY_ADDRESS RAY_USAGE_STATS_ENABLED=0
export RAY_OPTIONS="--min-worker-port=0 --max-worker-port=0 ${RAY_OPTIONS:-}"
# The head offers Ray no CPUs or GPUs, so that no rollout worker lands beside the trainer.
ray start --head --node-ip-address="${RAY_ADDRESS%:*}" --port="${RAY_ADDRESS##*:}" --num-cpus=0 --num-gpus=0 \
  --temp-dir="/tmp/ray-$SLURM_JOB_ID-$MUSTER_ATTEMPT" $RAY_OPTIONS

# Only a step on all nodes is restarted group by group, so the first node takes part and idles.
srun bash -c '
  [ "$MUSTER_GROUP" != 0 ] || exec sleep infinity
  exec ray start --block --address="$RAY_ADDRESS" --num-cpus="$SLURM_CPUS_PER_TASK" \
    --num-gpus="${SLURM_GPUS_ON_NODE:-0}" $RAY_OPTIONS' &

"$@"
