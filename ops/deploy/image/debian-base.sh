#!/usr/bin/env bash
# Usage: debian-base.sh ARCH
#
# Prints the path of a minimal Debian root file system, the image's default base. It is built once, from DEBIAN_MIRROR, and kept in
# the user's cache under a name that changes with this script. Delete that file to get Debian's updates.
set -euo pipefail

arch=$1 suite=bookworm mirror=${DEBIAN_MIRROR:-http://deb.debian.org/debian}
# runc and squashfs-tools are for jobs with --container-image. PACKAGES adds others, separated by commas.
packages=ca-certificates,openssh-server,procps,runc,squashfs-tools${PACKAGES:+,$PACKAGES}
cache=${XDG_CACHE_HOME:-$HOME/.cache}/muster
base=$cache/debian-$suite-$arch-$({ cat "$0" && echo "$mirror $packages"; } | sha256sum | cut -c1-12).tar.gz

if [[ ! -e $base ]]; then
  if ! command -v mmdebstrap >/dev/null; then
    echo "make image: the default base needs mmdebstrap; install it, or name a registry image or an archive in BASE" >&2
    exit 1
  fi
  echo "building $base" >&2
  mkdir -p "$cache"
  partial=$(mktemp "$cache/partial.XXXXXX")
  trap 'rm -f "$partial"' EXIT
  # A fixed date, and no trace of this machine, make the result depend on the packages alone.
  # shellcheck disable=SC2016 # the hook's own shell expands $1
  SOURCE_DATE_EPOCH=1700000000 mmdebstrap --quiet --variant=apt --architectures="$arch" --include="$packages" \
    --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
    --customize-hook='rm -f "$1/etc/hostname" "$1/etc/resolv.conf" "$1"/etc/ssh/ssh_host_*' \
    "$suite" - "deb $mirror $suite main" "deb $mirror-security $suite-security main" | gzip -n >"$partial"
  mv "$partial" "$base"
fi
echo "$base"
