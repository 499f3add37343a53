# The parts of one step, as NeMo-Run writes them: each has its own files and variables, and repeats the step's options.
script job.sh <<'END'
#SBATCH --output=out --nodes=1 --nodelist=n1
#SBATCH hetjob
#SBATCH --nodes=2 --nodelist=n[2-3]
task='echo "$SLURM_PROCID ${ROLE:-} ${ONLY_FIRST:-unset}"; echo "error $SLURM_PROCID" >&2'
srun --het-group=0 --wait=60 --output=logs/server-%j.out --export=ALL,ROLE=server,ONLY_FIRST=1 bash -c "$task" : \
  --het-group=1 --wait=60 --output=logs/client-%j.out --export=ALL,ROLE=client bash -c "$task"
srun --output=first bash -c "$task" : --error=second-%t.err bash -c "$task"
END
job=$(sbatch --parsable --wait job.sh) || fail "$(cat out)"
expect "^0 server 1${nl}error 0$" sort "logs/server-$job.out"
expect "^1 client unset${nl}2 client unset${nl}error 1${nl}error 2$" sort "logs/client-$job.out"
expect "^0  unset${nl}1  unset${nl}2  unset${nl}error 0$" sort first
expect "^error 1${nl}error 2$" cat second-1.err second-2.err
