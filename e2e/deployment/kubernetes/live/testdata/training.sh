#!/bin/bash
echo "attempt $MUSTER_ATTEMPT resumes from step ${MUSTER_CHECKPOINT_STEP:-0}"
if [ "$MUSTER_ATTEMPT" = 1 ]; then
  echo weights >step-5
  muster checkpoint commit step-5 --step 5
fi
srun bash -c '
  echo "attempt $MUSTER_ATTEMPT runs rank $SLURM_PROCID"
  for ((step = 6; ; step++)); do
    [ -e trained ] && exit
    [ "$SLURM_PROCID" = 0 ] && echo "step $step loss 1.$((10000 / step))"
    sleep 1
  done'
