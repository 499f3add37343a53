#!/bin/bash
#SBATCH --job-name=trainer --nodes=2 --output=rl-%j.out
#SBATCH --auto-resume --checkpoint-dir=saves-%j --restart-scope=role
#SBATCH hetjob
#SBATCH --job-name=rollout --nodes=3
#SBATCH --service --ready=http:/health --restart-scope=replica --restart-unready=1m --stop-grace=5s
#SBATCH hetjob
#SBATCH --job-name=reward
#SBATCH --service --ready=http:/health --restart-scope=replica

# A PyTorch trainer beside three rollout servers and a reward server: sbatch rl.sbatch [ARGUMENTS OF trainer.py]
set -eu
python=${PYTHON:-python3} code=${EXAMPLES:-$SLURM_SUBMIT_DIR}

srun --role=rollout "$python" "$code/serve.py" &
srun --role=reward "$python" "$code/serve.py" &
muster role wait rollout reward
srun --role=trainer "$python" "$code/trainer.py" --dir "saves-$SLURM_JOB_ID" "$@"
