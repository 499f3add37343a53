#!/bin/bash
#SBATCH --job-name=ddp
#SBATCH --nodes=2
#SBATCH --ntasks-per-node=2
#SBATCH --gpus-per-node=2
#SBATCH --cpus-per-task=1
#SBATCH --mem=4G
#SBATCH --time=00:10:00
#SBATCH --output=%x-%j.out

# PyTorch DDP with one process per task. Muster sets the rendezvous variables; the fallbacks below derive them
# from Slurm's variables, so the script runs on Slurm too.
#
# sbatch copies this script, so EXAMPLES says where train.py is.
set -eu

export EXAMPLES=${EXAMPLES:-$SLURM_SUBMIT_DIR}
export PYTHON=${PYTHON:-/usr/bin/python3}
export TRAIN_ARGS=${TRAIN_ARGS:---dir ddp-checkpoints}

srun bash -c '
  export RANK=${RANK:-$SLURM_PROCID} WORLD_SIZE=${WORLD_SIZE:-$SLURM_NTASKS} LOCAL_RANK=${LOCAL_RANK:-$SLURM_LOCALID}
  export MASTER_ADDR=${MASTER_ADDR:-$(scontrol show hostnames "$SLURM_JOB_NODELIST" | head -n 1)}
  export MASTER_PORT=${MASTER_PORT:-$((20000 + SLURM_JOB_ID % 10000))}
  exec "$PYTHON" "$EXAMPLES/train.py" $TRAIN_ARGS'
