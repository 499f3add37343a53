# The variables that Lightning and JAX read, and the srun of DeepSpeed's launcher.
script job.sh <<'END'
#SBATCH --job-name=train --nodes=2 --ntasks-per-node=2 --gpus-per-node=2 --nodelist=n[1-2] --output=out
set -e
srun bash -c '[ $SLURM_PROCID != 3 ] || env >variables'
srun -n 2 --comment run7 --exclude n1 --nodes 1 --gpus 2 --export=ALL,NCCL_DEBUG=WARN printenv NCCL_DEBUG
END
expect sinfo which sinfo
job=$(sbatch --parsable --wait job.sh)
for variable in NTASKS=4 NTASKS_PER_NODE=2 PROCID=3 LOCALID=1 NODEID=1 NNODES=2 'NODELIST=n[1-2]' "JOB_ID=$job" JOB_NAME=train \
  'STEP_NODELIST=n[1-2]' STEP_NUM_NODES=2; do
  grep -qxF "SLURM_$variable" variables || fail "rank 3 lacks SLURM_$variable"
done
expect "WARN${nl}WARN$" cat out
