# Who submitted what.
2026-01-31T12:00:00 sbatch -N2 --gpus-per-node=8 --time=10 train.sh      # run=500 user=ann
2026-01-31T12:00:10 sbatch --gpus=1 --time=60 eval.sh "a b"  # run=60.5 user=ben
2026-01-31T12:00:20 sbatch -N3 --gpus-per-node=8 -J large --wrap="srun x" # run=900 user=ann
