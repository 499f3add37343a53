# How mpirun of Open MPI and MPICH starts its daemons. e2e/jobs/mpi runs the real programs.
script job.sh <<'END'
#SBATCH --nodes=2 --ntasks-per-node=2 --cpus-per-task=2 --nodelist=n[1-2] --output=out
set -e
echo "$SLURM_JOBID $SLURM_NODELIST $SLURM_JOB_NODELIST $SLURM_NNODES $SLURM_TASKS_PER_NODE $SLURM_JOB_CPUS_PER_NODE $SLURM_CPUS_PER_TASK $SLURM_NODEID"
daemon=(printenv SLURMD_NODENAME)
SLURM_CPU_BIND=none srun --ntasks-per-node=1 --kill-on-bad-exit --mpi=none --nodes=1 --nodelist=n2 --ntasks=1 "${daemon[@]}"
srun --external-launcher --ntasks-per-node=1 --no-kill --mpi=none --cpu-bind=none --jobid="$SLURM_JOBID" --nodes=1 --nodelist=n2 --ntasks=1 "${daemon[@]}"
SLURM_EXTERNAL_LAUNCHER=1 srun --nodelist n1,n2 -N 2 -n 2 --input none "${daemon[@]}" | sort
END
job=$(sbatch --parsable --wait job.sh)
expect "^$job n\[1-2\] n\[1-2\] 2 2\(x2\) 4\(x2\) 2 0$nl(srun: [^$nl]*$nl)*n2$nl(srun: [^$nl]*$nl)*n2$nl(srun: [^$nl]*$nl)*n1${nl}n2$" cat out

# A launcher's daemon has all the job's CPUs and GPUs on its node, also while another step holds them.
script launcher.sh <<'END'
#SBATCH --ntasks=2 --cpus-per-task=2 --gpus-per-task=1 --output=launcher.out
srun sh -c 'touch started; sleep 600' &
until [ -e started ]; do sleep 0.1; done
srun --external-launcher --ntasks=1 --immediate=30 sh -c 'echo "$SLURM_CPUS_ON_NODE $SLURM_GPUS_ON_NODE" >daemon'
END
sbatch --wait --nodes=1 launcher.sh
expect '^4 2$' cat daemon
