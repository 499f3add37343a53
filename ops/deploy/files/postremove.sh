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
systemctl daemon-reload || true
systemctl is-active --quiet muster-jobs.service || exit 0
# An idle unit has one process, which holds the cgroup. The lease keeper's watchdog stays for 10 s after the last job.
for _ in $(seq 20); do
  if [ "$(systemctl show --property=TasksCurrent --value muster-jobs.service)" = 1 ]; then
    systemctl stop muster-jobs.service || true
    exit 0
  fi
  sleep 1
done
echo "Muster jobs may still be running. 'systemctl stop muster-jobs' kills them."
