#!/bin/bash
#SBATCH --job-name=torchft
#SBATCH --nodes=2048
#SBATCH --group-size=128
#SBATCH --spares=8
#SBATCH --auto-resume
#SBATCH --on-failure=user-code:in-place
#SBATCH --ntasks-per-node=1
#SBATCH --gpus-per-node=8
#SBATCH --exclusive
#SBATCH --mem=0
#SBATCH --output=%x-%j.out

# Replica groups for a program that uses torchft: sbatch torchft.sbatch PROGRAM [ARGUMENT...]
# Not run with torchft itself. Written from the main branches of torchft and torchtitan, whose latest releases are 0.2.0 and 0.3.0.
#
# The program passes $MUSTER_GROUP to torchft's Manager as replica_id. After a failed node or a crashed worker, Muster restarts
# that group alone, so torchrun needs no restarts of its own.
#
# For torchtitan, add these options after "$@" below. Its group_size is the number of groups, not the nodes of one.
#   --fault_tolerance.enable --fault_tolerance.replica_id="$MUSTER_GROUP" --fault_tolerance.group_size="$MUSTER_GROUPS"
set -eu

torchft_lighthouse --min_replicas 1 --join_timeout_ms 10000 &
TORCHFT_LIGHTHOUSE=http://$(hostname):29510
export TORCHFT_LIGHTHOUSE

srun bash -c '
  exec torchrun --nnodes "$MUSTER_GROUP_SIZE" --node_rank "$MUSTER_GROUP_RANK" --nproc_per_node "$SLURM_GPUS_ON_NODE" \
    --master_addr "$MASTER_ADDR" --master_port "$MASTER_PORT" "$@"' torchrun "$@"
