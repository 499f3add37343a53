#!/bin/bash
#SBATCH --job-name=trainer --output=rl-%j.out --auto-resume --spares=1
#SBATCH hetjob
#SBATCH --job-name=head --service --ready=tcp
#SBATCH hetjob
#SBATCH --job-name=rollout --nodes=2 --cpus-per-task=1 --service --restart-scope=replica

# Reinforcement learning with Ray: sbatch rl.sbatch python rl.py ITERATIONS WORKERS
# When a rollout node dies, Muster starts Ray on a spare and Ray restarts the actors there, while the trainer keeps its process.
# Each node needs its own /tmp, because Ray's nodes would take each other's sockets.
set -eu
export RAY_USAGE_STATS_ENABLED=0 RAY_OPTIONS="--min-worker-port=0 --max-worker-port=0 ${RAY_OPTIONS:-}"

# The head shares the trainer's node, because a driver needs Ray on its host. It offers Ray no CPUs or GPUs.
srun --role=head bash -c 'exec ray start --head --block --node-ip-address="$MASTER_ADDR" --port="$MUSTER_PORT" \
  --num-cpus=0 --num-gpus=0 --temp-dir="/tmp/ray-$SLURM_JOB_ID-$MUSTER_ATTEMPT" $RAY_OPTIONS' &
RAY_ADDRESS=$(muster role addresses --wait head)
export RAY_ADDRESS
srun --role=rollout bash -c 'exec ray start --block --address="$RAY_ADDRESS" \
  --num-cpus="$SLURM_CPUS_PER_TASK" --num-gpus="${SLURM_GPUS_ON_NODE:-0}" $RAY_OPTIONS' &
"$@"
