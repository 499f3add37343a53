# What the shell scripts of the clients share. A script ends at its first failure.
set -euo pipefail

fail() {
  echo "${BASH_SOURCE[-1]##*/}:${BASH_LINENO[-2]}: $*" >&2
  exit 1
}

# expect PATTERN COMMAND...: the command succeeds, and its stdout matches the extended regular expression.
# The first group of the match is left in $found.
expect() {
  local pattern=$1 output
  shift
  output=$("$@") || fail "$*: exit code $?"
  [[ $output =~ $pattern ]] || fail "$*: no match for $pattern in:"$'\n'"$output"
  found=${BASH_REMATCH[1]:-}
}

# await PATTERN COMMAND...: as expect, but repeats the command until it matches.
await() {
  local deadline=$((SECONDS + PATIENCE_S))
  until [[ $("${@:2}" 2>/dev/null) =~ $1 ]] || ((SECONDS > deadline)); do sleep 0.1; done
  expect "$@"
}

# await_state JOB STATE
await_state() { await "^$2\$" squeue --noheader --states=all --jobs="$1" --format=%T; }

# start_job OPTION...: submits a job that sleeps, waits until it runs, and leaves its id in $job.
start_job() {
  job=$(sbatch --parsable "$@" --wrap 'sleep 600')
  await_state "$job" RUNNING
}

# end_jobs cancels all jobs and waits until the nodes are free.
end_jobs() {
  scancel --me
  await '^$' squeue --noheader
}

# script FILE: writes a batch script whose lines come from stdin.
script() { { echo '#!/bin/bash'; cat; } >"$1"; }

# expect_json FILTER COMMAND...: the jq filter is true for the command's output.
expect_json() {
  local output
  output=$("${@:2}") || fail "${*:2}: exit code $?"
  jq -e "$1" <<<"$output" >/dev/null || fail "${*:2}: $1 does not hold for:"$'\n'"$output"
}

nl=$'\n'
timestamp='[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9:]{8}'
