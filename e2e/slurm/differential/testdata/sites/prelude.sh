# The functions of the sites' submissions. Each leaves the cluster idle.

# submit leaves out sbatch's messages, whose wording other scenarios compare.
submit() { id=$(sbatch --parsable "$@" 2>>"$answers/log"); }

is_idle() { [ -z "$(squeue -h -o %i)" ]; }

clear_queue() {
  scancel --user=root
  await is_idle
}

# accepts OPTION...: prints whether a job is accepted, and for whom.
accepts() {
  submit --begin=2090-01-01 --wrap=true "$@" || { echo refused; return; }
  squeue -h -j "$id" -o 'accepted: %P %a %q %l' | tr A-Z a-z
  clear_queue
}

# is_settled: whether every job runs or has a reason to wait, as it had a moment ago.
is_settled() {
  local before=$(squeue -h -o '%i %T %r')
  sleep 0.5
  [ "$before" = "$(squeue -h -o '%i %T %r')" ] && ! grep -qE 'PENDING None|CONFIGURING' <<<"$before"
}

# queue COUNT OPTION...: submits jobs that keep running, and waits for the scheduler.
queue() {
  for _ in $(seq "$1"); do submit -o /dev/null --wrap='exec sleep 600' "${@:2}"; done
  await is_settled
}

# runs COUNT OPTION...: as queue. It prints how many jobs run and wait.
runs() {
  queue "$@"
  echo "$(squeue -h -t R -o %i | wc -l) run, $(squeue -h -t PD -o %i | wc -l) wait"
  clear_queue
}

# gets OPTION...: runs a job, and prints its allocation with the billing units.
gets() {
  submit -o /dev/null --wrap="sleep ${seconds:-0}" "$@" || return
  await recorded 2
  await is_idle
  sacct -XnP -j "$id" -o AllocTRES | tr , '\n' | grep -E '^(billing|cpu|mem|node|gres/gpu)=' | sort | paste -s -d ,
}

usage() { sshare -a -nP -o User,RawUsage | awk -F'|' '$1 == "root" { sum += $2 } END { print sum + 0 }'; }

usage_exceeds() { [ "$(usage)" -gt "$1" ]; }

# pays PRICE OPTION...: as gets. It ends the scenario unless each second adds the price to the usage for fair share.
pays() {
  local before=$(usage)
  seconds=3 gets "${@:2}" || return
  await usage_exceeds "$before"
  local paid=$(($(usage) - before)) elapsed=$(sacct -XnP -j "$id" -o ElapsedRaw)
  # Usage is rounded down, and Muster charges a second that has begun as a whole one.
  awk -v paid="$paid" -v price="$1" -v s="$elapsed" 'BEGIN { exit !((paid - price * s)^2 <= 4 || (paid - price * (s + 1))^2 <= 4) }' && return
  echo "pays $*: the job paid $paid for $elapsed s" >>"$answers/log"
  exit 1
}
