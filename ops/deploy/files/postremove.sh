#!/bin/sh
# Keeps /etc/muster and /var/lib/muster, even on a purge: they hold the cluster's keys and state. Running jobs are not killed.
set -e
case "$1" in remove | 0) ;; *) exit 0 ;; esac
profile=/etc/apparmor.d/muster-container
if grep -qs '^# Written by muster-container' $profile; then
  # The profile stays in the kernel until the next boot: running containers are attached to it.
  rm $profile
fi
[ -d /run/systemd/system ] || exit 0

# An idle unit has one process, which holds the cgroup. The lease keeper's watchdog stays for 10 s after the last job.
await_idle() {
  for _ in $(seq 20); do
    [ "$(systemctl show --property=TasksCurrent --value muster-jobs.service)" != 1 ] || return 0
    sleep 1
  done
  return 1
}

# A node that is a witness for other nodes' jobs keeps its watchdog and its lease keeper for minutes, but runs no job.
is_only_witness() {
  holder=$(systemctl show --property=MainPID --value muster-jobs.service)
  pids=$(find /sys/fs/cgroup -path '*/muster-jobs.service/*' -name cgroup.procs -exec cat {} +) && [ -n "$pids" ] || return 1
  for pid in $pids; do
    [ "$pid" != "$holder" ] || continue
    case "$(cat "/proc/$pid/comm") $(cut -d '' -f 2 "/proc/$pid/cmdline")" in
    'muster-supervis watch' | 'muster-keeper keeper') ;;
    *) return 1 ;;
    esac
  done
}

# The unit's file is gone. systemd counts its tasks only before the reload, and lets it be stopped only afterwards.
unit=inactive
if systemctl is-active --quiet muster-jobs.service; then
  if await_idle || is_only_witness; then unit=idle; else unit=busy; fi
fi
systemctl daemon-reload || true
case $unit in
idle) systemctl stop muster-jobs.service || true ;;
busy) echo "Muster jobs may still be running. 'systemctl stop muster-jobs' kills them." ;;
esac
