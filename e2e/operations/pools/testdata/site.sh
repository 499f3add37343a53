#!/bin/sh
# A site's resume, suspend and resume-fail programs; the name under which this file is called says which.
# A machine is a directory in machines/ with an address of its own, and running/NODE points to it until it is suspended.
set -eu
cd "$(dirname "$0")"
program=$(basename "$0")

# The test holds a step back for as long as its file exists.
await() { while [ -e "hold-$1" ]; do sleep 0.05; done; }

create_machine() {
  node=$1
  if [ -e "disk-$node" ]; then
    ln -s "$(readlink "disk-$node")" "running/$node"
    MUSTER_ROOT=$(readlink "disk-$node") muster host start
    return
  fi
  number=1
  until mkdir "machines/$number" 2>/dev/null; do number=$((number + 1)); done
  root=$PWD/machines/$number
  ln -s "$root" "running/$node"
  [ ! -e persistent ] || ln -s "$root" "disk-$node"
  [ ! -e "broken-$node" ] || return 0
  awk -v node="$node" '$1 == node { print $2 }' "$MUSTER_JOIN_TOKENS" >"token-$node"
  {
    await "boot-$node"
    MUSTER_ROOT=$root muster join - --name "$node" --address "$(cat network)$number" \
      --agent-option cpus=2 --agent-option memory=1G <"token-$node"
  } >"$root/boot.log" 2>&1 &
}

delete_machine() {
  [ -e "running/$1" ] || return 0
  root=$(readlink "running/$1")
  if [ -e "$root/etc/muster/agent.yaml" ]; then MUSTER_ROOT=$root muster host stop; fi
  rm -f "running/$1"
}

[ "$program" != resume ] || cp "$SLURM_RESUME_FILE" resume.json
echo "$1" >>"$program.calls"
await "$program"
if [ -e "refuse-$program" ]; then
  cat "refuse-$program" >&2
  exit 1
fi
for node in $(scontrol show hostnames "$1"); do
  case $program in
  resume) create_machine "$node" ;;
  suspend) delete_machine "$node" ;;
  esac
done
