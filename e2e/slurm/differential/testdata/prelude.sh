# The functions of the scenarios. $id is the job that was submitted last.
answers=$1

# record_answer NUMBER LINE: runs a compared line.
record_answer() {
  eval "$2" >"$answers/$1.out" 2>"$answers/$1.err"
  echo $? >"$answers/$1.status"
}

# submit ARG...: sbatch that sets $id.
submit() { id=$(sbatch --parsable "$@"); }

# fields NAMES [JOB]: prints those fields of `scontrol show job`; NAMES are separated by "|".
fields() { scontrol show job "${2:-$id}" | grep -oP "(?<=^| )($1)=.*?(?= [A-Z][\w/:]*=| *$)"; }

# pending NAMES OPTION...: submits a job that stays pending, and prints its fields. Slurm would not check a held job against the nodes.
pending() {
  submit --begin=2090-01-01 --wrap=true "${@:2}" || return
  fields "$1"
}

# script NAMES TEXT: as pending, for a script that printf makes of TEXT.
script() {
  printf "$2" >job.sh
  submit --hold job.sh || return
  fields "$1"
}

# await COMMAND...: waits until the command succeeds.
await() {
  echo "await $*" >>"$answers/log"
  until "$@" >/dev/null 2>&1; do sleep 0.4; done
}

# is FIELD=PATTERN [JOB]: whether `scontrol show job` has that value.
is() { scontrol show job "${2:-$id}" | grep -qE "(^| )$1( |$)"; }

# recorded COUNT: whether sacct has that many rows for the job, all of them ended. Slurm's accounting lags.
recorded() {
  sacct -DnP -j "$id" -o State,End >"$answers/rows"
  [ "$(wc -l <"$answers/rows")" -ge "$1" ] && ! grep -qE 'Unknown|RUNNING|PENDING' "$answers/rows"
}

# ended COUNT: waits for the end of a job with at least COUNT rows in sacct, and prints how it and its steps ended.
ended() {
  await recorded "$1"
  await is 'JobState=(COMPLETED|FAILED|CANCELLED|TIMEOUT|DEADLINE|NODE_FAIL|PREEMPTED)'
  fields 'JobState|Reason|ExitCode|Restarts'
  sacct -DnP -j "$id" -o JobID,State,ExitCode
}

# start OPTION... SCRIPT: submits a script, and waits until it has created the file "up".
start() {
  rm -f up
  submit "${@:1:$#-1}" --wrap="${!#}"
  await test -e up
}

# batch OPTION... SCRIPT: runs a job and prints its output.
batch() {
  submit --output=batch-%A.out --open-mode=append "${@:1:$#-1}" --wrap="${!#}" || return
  await is 'JobState=(COMPLETED|FAILED)'
  cat "batch-$id.out"
}

# sort_lines COMMAND...: sorts both streams, whose order depends on which task is first.
sort_lines() {
  "$@" >"$answers/out" 2>"$answers/err"
  local status=$?
  sort "$answers/out"
  sort "$answers/err" | grep -v 'Force Terminated' >&2 # Slurm's srun prints it only if a message arrives in time.
  return $status
}

# minutes FIELD: prints the minutes from the submission to a time of the job.
minutes() {
  local submitted then
  submitted=$(fields SubmitTime) then=$(fields "$1")
  echo $((($(date -d "${then#*=}" +%s) - $(date -d "${submitted#*=}" +%s) + 45) / 60))
}

# begins VALUE: prints the day, counted from today, and the time at which a job with that --begin may start.
begins() {
  submit --begin="$1" --wrap=true || return
  local start
  start=$(squeue -h -j "$id" -O EligibleTime:30)
  echo "day $((($(date -d "${start%T*}" +%s) - $(date -d 00:00 +%s)) / 86400)) at" ${start#*T}
  scancel "$id"
}

# either_signal: hides which signal ended step 0. Slurm's SIGTERM races with the SIGKILL that a dying srun orders.
either_signal() { sed -E '/\.0\|/s/0:(9|15)$/0:SIGNAL/'; }

# sorted COMMAND...: sort_lines, without a line that Slurm's srun prints only when a task's end overtakes its output connection.
sorted() {
  local status=0
  sort_lines "$@" 2>"$answers/sorted-errors" || status=$?
  sed '/IO: Hey, you told me node/d' "$answers/sorted-errors" >&2
  return $status
}
