#!/bin/bash
#SBATCH --nodes=2 --requeue --output=train.out
echo "attempt $MUSTER_ATTEMPT resumes from step ${MUSTER_CHECKPOINT_STEP:-0}"
if [ "$MUSTER_ATTEMPT" = 1 ]; then
  muster notice --wait
  echo weights >step-700
  muster checkpoint commit step-700 --step 700 --final
fi
srun bash -c 'echo "attempt $MUSTER_ATTEMPT runs rank $SLURM_PROCID"; until [ -e finish ]; do sleep 0.5; done'
