#!/bin/bash
#SBATCH --job-name=digits
#SBATCH --nodes=4
#SBATCH --ntasks-per-node=2
#SBATCH --gpus-per-node=8
#SBATCH --cpus-per-task=4
#SBATCH --mem=16G
#SBATCH --time=00:10:00
#SBATCH --output=%x-%j.out

# Data-parallel training on 4 nodes with 2 processes each. TRAIN is the program and TRAIN_ARGS are its flags.
# Checkpoints are saved beside the output file, and a restarted job resumes from the newest one.
set -eu

TRAIN=${TRAIN:-bin/examples/train}
echo "job $SLURM_JOB_ID on $SLURM_JOB_NODELIST, restart ${SLURM_RESTART_COUNT:-0}"
srun "$TRAIN" --dir "checkpoints-$SLURM_JOB_ID" ${TRAIN_ARGS:-}
