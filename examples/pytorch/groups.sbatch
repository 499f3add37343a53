#!/bin/bash
#SBATCH --job-name=groups
#SBATCH --nodes=6
#SBATCH --group-size=2
#SBATCH --ntasks-per-node=1
#SBATCH --gpus-per-node=1
#SBATCH --cpus-per-task=2
#SBATCH --mem=4G
#SBATCH --time=00:10:00
#SBATCH --output=%x-%j.out

# Three replica groups of two nodes. When a node fails, srun starts its group again on a replacement, and the other groups keep running.
#
# sbatch copies this script, so EXAMPLES says where groups.py is. Debian's PyTorch 1.13 needs "-r 1 -t 1".
set -eu

export EXAMPLES=${EXAMPLES:-$SLURM_SUBMIT_DIR} PYTHON=${PYTHON:-/usr/bin/python3} TRAIN_ARGS=${TRAIN_ARGS:-}

srun -K bash -c '
  exec "$PYTHON" -m torch.distributed.run -r 1 -t 1 --nnodes "$MUSTER_GROUP_SIZE" --nproc_per_node 1 --node_rank "$MUSTER_GROUP_RANK" \
    --master_addr "$MASTER_ADDR" --master_port "$MASTER_PORT" "$EXAMPLES/groups.py" $TRAIN_ARGS'
