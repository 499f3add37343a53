#!/usr/bin/env bash
# sandbox.sh COMMAND...: runs a command that starts a kubelet, without letting the kubelet change this machine.
# The command gets its own network (with no route out), mounts, process ids, host name and cgroup subtree; all end with it.
set -euo pipefail

# Prints "MOUNTPOINT TYPE OPTIONS" for each cgroup hierarchy.
hierarchies() { findmnt --raw --noheadings --types cgroup,cgroup2 --output TARGET,FSTYPE,FS-OPTIONS; }

# Prints the directory of this process's cgroup in a hierarchy.
own_cgroup() {
  local mountpoint=$1 type=$2 options=$3 controllers path
  while IFS=: read -r _ controllers path; do
    if [[ $type = cgroup2 && -z $controllers ]] || [[ $type = cgroup && -n $controllers && ,$options, = *,$controllers,* ]]; then
      echo "$mountpoint${path%/}"
    fi
  done </proc/self/cgroup
}

outside() {
  [ "$(id -u)" = 0 ] || { echo "a kubelet needs root" >&2; exit 1; }
  if [ "$(stat --file-system --format %T /sys/fs/cgroup)" = cgroup2fs ]; then
    echo "this sandbox needs cgroup v1: with v2 alone it would have to enable controllers outside its own subtree" >&2
    exit 1
  fi
  cgroups=()
  trap remove_cgroups EXIT
  local mountpoint type options dir
  while read -r mountpoint type options; do
    dir=$(own_cgroup "$mountpoint" "$type" "$options")/muster-kubelet-$$
    mkdir "$dir"
    cgroups+=("$dir")
    if [[ ,$options, = *,cpuset,* ]]; then
      cat "$dir/../cpuset.cpus" >"$dir/cpuset.cpus"
      cat "$dir/../cpuset.mems" >"$dir/cpuset.mems"
    fi
  done < <(hierarchies)
  (
    for dir in "${cgroups[@]}"; do echo $BASHPID >"$dir/cgroup.procs"; done
    exec unshare --net --mount --pid --uts --ipc --cgroup --kill-child --propagation private "$0" --inside "$(hierarchies)" "$@"
  )
}

remove_cgroups() {
  # The kernel needs a moment to release the cgroups of killed processes.
  for _ in $(seq 50); do
    [ ${#cgroups[@]} -gt 0 ] || return 0
    if find "${cgroups[-1]}" -depth -type d -delete 2>/dev/null; then unset 'cgroups[-1]'; else sleep 0.2; fi
  done
  echo "could not remove the cgroups ${cgroups[*]}" >&2
}

inside() {
  local hierarchies=$1 mountpoint type options dir tunable
  shift
  [ $$ = 1 ] || { echo "--inside is only for the first process of the sandbox" >&2; exit 1; }
  mount -t proc proc /proc
  # The kubelet, containerd and the CNI plugins have fixed paths under these.
  for dir in /run /var/lib /var/log; do mount -t tmpfs -o mode=755 tmpfs $dir; done

  # Mounted again in the cgroup namespace, each hierarchy has the sandbox's subtree as its root.
  umount --lazy /sys
  mount -t sysfs sysfs /sys
  mount -o remount,bind,ro /sys
  mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
  while read -r mountpoint type options; do
    mkdir -p "$mountpoint"
    mount -t "$type" -o "$options" "$type" "$mountpoint"
  done <<<"$hierarchies"

  # Of the kernel's tunables, only those of the network namespace are writable. The kubelet insists on certain values of
  # six global ones, and finds them in plain files.
  mount --bind /proc/sys/net /proc/sys/net
  mount --rbind /proc/sys /proc/sys
  mount -o remount,bind,ro /proc/sys
  for tunable in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    echo "${tunable#*=}" >/run/tunable
    mount --bind /run/tunable "/proc/sys/${tunable%=*}"
    rm /run/tunable
  done

  # node_test.go has the same addresses: the API server's Service, and the node, which is the pods' gateway and name server.
  hostname sandbox
  ip link set lo up
  ip address add 10.96.0.1/32 dev lo
  ip link add pods address 02:00:00:00:00:01 type bridge
  ip address add 10.244.0.1/24 dev pods
  ip link set pods up
  echo "nameserver 10.244.0.1" >/run/resolv.conf
  mount --bind /run/resolv.conf /etc/resolv.conf
  mount --make-rshared / # for the mounts of pods; the machine's mounts are no peers of these

  # This shell stays as process 1 and reaps orphans. When it exits, the kernel kills what is left.
  trap 'exit 130' INT TERM
  MUSTER_TEST_SANDBOX=1 "$@" &
  wait $!
}

if [ "${1:-}" = --inside ]; then
  shift
  inside "$@"
else
  outside "$@"
fi
