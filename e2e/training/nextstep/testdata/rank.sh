#!/bin/bash
# Every system starts a rank with this script. It waits for the trial's turn, and records the wait.
export RANK=${RANK:-$SLURM_PROCID}
echo "$(uname -n) $$" > "rank$RANK"
echo "$RANK" >> arrivals
arrived=${EPOCHREALTIME/./}
flock --shared gate true
echo "$((${EPOCHREALTIME/./} - arrived))us" >> waits
exec "$PYTHON" snapshots.py
