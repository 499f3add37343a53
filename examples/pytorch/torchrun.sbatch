#!/bin/bash
#SBATCH --job-name=torchrun
#SBATCH --nodes=2
#SBATCH --ntasks-per-node=1
#SBATCH --gpus-per-node=2
#SBATCH --cpus-per-task=2
#SBATCH --mem=4G
#SBATCH --time=00:10:00
#SBATCH --output=%x-%j.out

# The same training under torchrun: one task per node starts two processes and sets their RANK and LOCAL_RANK.
# Debian's PyTorch 1.13 fails without the log files that "-r 1 -t 1" creates.
set -eu

export EXAMPLES=${EXAMPLES:-$SLURM_SUBMIT_DIR}
export PYTHON=${PYTHON:-/usr/bin/python3}
export TRAIN_ARGS=${TRAIN_ARGS:---dir torchrun-checkpoints}

srun bash -c '
  export MASTER_ADDR=${MASTER_ADDR:-$(scontrol show hostnames "$SLURM_JOB_NODELIST" | head -n 1)}
  export MASTER_PORT=${MASTER_PORT:-$((20000 + SLURM_JOB_ID % 10000))}
  exec "$PYTHON" -m torch.distributed.run -r 1 -t 1 --nnodes "$SLURM_NNODES" --nproc_per_node 2 --node_rank "$SLURM_NODEID" \
    --master_addr "$MASTER_ADDR" --master_port "$MASTER_PORT" "$EXAMPLES/train.py" $TRAIN_ARGS'
