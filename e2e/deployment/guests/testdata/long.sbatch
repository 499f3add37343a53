#!/bin/bash
#SBATCH --requeue --ntasks-per-node=1 --mem=300M --time=40
# Its tasks write to the home directory until JOB.stop exists. For each JOB.step the script runs another step, and fails if that does.
set -e
echo start >>$SLURM_JOB_ID.starts
srun bash -ec 'echo $$ >/tmp/$SLURM_JOB_ID.pid
  until [ -e /tmp/$SLURM_JOB_ID.stop ]; do echo $SECONDS >>$SLURM_JOB_ID.$SLURMD_NODENAME; sleep 3; done' &
until [ -e /tmp/$SLURM_JOB_ID.stop ]; do
  if [ -e /tmp/$SLURM_JOB_ID.step ]; then
    srun --overlap id -u >/tmp/$SLURM_JOB_ID.step
    mv /tmp/$SLURM_JOB_ID.{step,stepped}
  fi
  sleep 2
done
wait $!
