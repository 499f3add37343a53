# What borrow-from-slurm and return-to-slurm share. slurm-loan.conf, in /etc/muster or beside this file, may replace the first three definitions.

SLURM_BIN=/usr/bin
POLL_S=5
# on_node NODE COMMAND runs a shell command as root.
on_node() { ssh -o BatchMode=yes -o ConnectTimeout=10 "root@$1" "$2"; }

for conf in /etc/muster/slurm-loan.conf "$(dirname "$0")/slurm-loan.conf"; do
  [ ! -e "$conf" ] || . "$conf"
done
unset SLURM_CLUSTER_NAME # Muster has set its own.

# The reason marks the nodes that are on loan. No other node is ever resumed.
reason="lent to Muster"

# describe NODE prints STATE|REASON. It lists all nodes, because Slurm 24.11 answers a question about one with outdated allocations.
# That release may also keep the reason of a node that is back in service.
describe() {
  "$SLURM_BIN/sinfo" --noheader --all --Node --format='%N %T|%E' |
    awk -v node="$1" '$1 == node && !seen++ { print substr($0, length(node) + 2) }' |
    sed -E '/^(idle|mixed|allocated|completing|planned)/ s/\|.*/|none/'
}

fail() {
  echo "$*" >&2
  exit 1
}
