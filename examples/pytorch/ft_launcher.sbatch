#!/bin/bash
#SBATCH --job-name=ft_launcher
#SBATCH --nodes=2052
#SBATCH --group-size=1
#SBATCH --auto-resume
#SBATCH --ntasks-per-node=1
#SBATCH --gpus-per-node=8
#SBATCH --exclusive
#SBATCH --mem=0
#SBATCH --output=%x-%j.out

# NVIDIA's ft_launcher with hot spares: sbatch ft_launcher.sbatch PROGRAM [ARGUMENT...]
# Not run with ft_launcher itself. Written from the main branch of nvidia-resiliency-ext, whose latest release is 0.7.0.
#
# When a node fails, ft_launcher restarts all workers with one of its hot spares. Each node is a replica group, so Muster replaces
# only the failed node, and the replacement joins as a hot spare. With --auto-resume, a finished training does not wait for a replacement.
# Call `muster heartbeat` on rank 0 only: if several nodes report progress, Muster takes the idle hot spares for hung.
set -eu

HOT_SPARES=${HOT_SPARES:-4}
export MIN_NODES=$((SLURM_JOB_NUM_NODES - HOT_SPARES))
# ft_launcher ends the training once more than MAX - MIN nodes have failed its health checks, even if they were replaced since.
export MAX_NODES=$((SLURM_JOB_NUM_NODES + 1000))
ENDPOINT=$(hostname):29400
export ENDPOINT

launch_on_node() {
  local unhealthy code reason
  unhealthy=$(mktemp)
  # In a block, ft_launcher would order nodes by SLURM_TOPOLOGY_ADDR, and fail on a name that has a dot or no digit.
  # Elsewhere it would use SLURM_PROCID, which is 0 in every group.
  export CROSS_SLURM_PROCID=$MUSTER_GROUP

  # A failed health check has no exit code of its own, so sed looks for its message. Do not divert that with --ft-nvrx-logfile.
  # The traps keep this shell and sed alive while the launcher handles a signal.
  trap : TERM USR1
  ft_launcher --nnodes="$MIN_NODES:$MAX_NODES" --nproc-per-node="$SLURM_GPUS_ON_NODE" --max-restarts=1000 \
    --rdzv-backend=c10d --rdzv-endpoint="$ENDPOINT" --rdzv-id="$SLURM_JOB_ID" "$@" 2>&1 |
    (trap '' TERM USR1 && exec stdbuf -oL sed "/raised UnhealthyNodeException/w $unhealthy")
  code=${PIPESTATUS[0]}

  reason=$(sed -n '1s/.*UnhealthyNodeException/ft_launcher/p' "$unhealthy")
  rm "$unhealthy"
  if [ -n "$reason" ]; then
    muster replace "$SLURMD_NODENAME" --now --reason "$reason" || return 1
    sleep 60 # Muster ends the step first, so that the failure counts as hardware.
    return 1
  fi
  return "$code"
}
export -f launch_on_node

# By default, one launcher that fails would end those on all other nodes.
srun --kill-on-bad-exit=0 bash -c 'launch_on_node "$@"' ft_launcher "$@"
