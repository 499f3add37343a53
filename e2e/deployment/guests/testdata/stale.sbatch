#!/bin/bash
#SBATCH --requeue
echo "step ${MUSTER_CHECKPOINT_STEP:-none}" >/tmp/$SLURM_JOB_ID.resumed.$MUSTER_ATTEMPT
exec sleep 600
