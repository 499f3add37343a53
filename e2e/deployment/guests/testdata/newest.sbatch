#!/bin/bash
#SBATCH --auto-resume --ntasks-per-node=1 --mem=100M
# Each task records what a program would load from the directory $1: by the link "latest", and by the highest number.
# The link goes first, because a listing refreshes the NFS cache. A checkpoint ends with its step.
srun bash -c 'linked=$(tail -c 2 $0/latest/model.safetensors)
  newest=$(tail -c 2 $0/$(ls $0 | tail -1)/model.safetensors)
  echo "latest=$linked newest=$newest" >/tmp/$SLURM_JOB_ID.loaded.$MUSTER_ATTEMPT
  exec sleep 601' "$1"
