#!/bin/bash
# Thirty steps, and then work without a line of output or a checkpoint.
srun bash -c '
  for step in {1..30}; do echo "step $step loss 1.$((9999 - step))"; sleep 1; done
  echo "the evaluation begins"
  until [ -e evaluated ]; do
    for ((i = 0; i < 10000; i++)); do :; done
    printf "%1048576s" "" >predictions
    sleep 1
  done'
