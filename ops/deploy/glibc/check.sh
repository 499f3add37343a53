#!/usr/bin/env bash
# Usage: check.sh VERSION PROGRAM...
#
# Fails if a program needs a newer glibc than VERSION.
set -euo pipefail
export LC_ALL=C

limit=$1
for program in "${@:2}"; do
  needed=$(readelf --wide --version-info "$program" | sed -nE 's/.*Name: GLIBC_(\S+).*/\1/p')
  # Requirements without a number, such as ABI_DT_RELR, sort last, and so count as too new.
  too_new=$(printf '%s\n' "$limit" "$needed" | sort -uV | sed "0,/^$limit\$/d; s/^/GLIBC_/")
  [[ $too_new ]] || continue
  symbols=$(readelf --wide --dyn-syms "$program" | grep -oE '\w+@GLIBC_\S+' | grep -F "$too_new") || symbols=$too_new
  echo "${program##*/} would not start with glibc $limit, because it needs ${symbols//$'\n'/, }." \
    "Build on Debian 12, or name a compiler for an older glibc in CC_amd64 or CC_arm64." \
    "A function that glibc $limit has too can be added to ops/deploy/glibc/versions.S." >&2
  exit 1
done
