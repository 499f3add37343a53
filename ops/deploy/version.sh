#!/usr/bin/env bash
# Usage: version.sh VERSION [COMMIT_TIME]
#
# Turns a release, a commit or the output of `git describe` into a version that dpkg and rpm accept, and order as the commits are
# ordered. COMMIT_TIME (YYYYMMDDhhmmss) orders the commits of a repository without tags.
set -euo pipefail
export LC_ALL=C

version=$1 commit_time=${2:-0} suffix=
plain() { tr -cs 'A-Za-z0-9\n' . <<<"$1" | sed 's/^\.//; s/\.$//'; }

if [[ $version == *-dirty ]]; then
  version=${version%-dirty} suffix=+dirty
fi
if [[ $version =~ ^[0-9a-f]{7,64}$ ]]; then
  echo "0.0.0+$commit_time.g$version$suffix"
  exit
fi
if [[ $version =~ ^(.+)-([0-9]+)-(g[0-9a-f]+)$ ]]; then
  version=${BASH_REMATCH[1]} suffix=+git${BASH_REMATCH[2]}.${BASH_REMATCH[3]}$suffix
fi
if [[ ! $version =~ ^v?([0-9]+(\.[0-9]+)*)(.*)$ ]]; then
  name=$(plain "$version")
  echo "0.0.0~${name:-unknown}$suffix"
  exit
fi
number=${BASH_REMATCH[1]} rest=${BASH_REMATCH[3]}
label=$(plain "$rest")
if [[ -z $label ]]; then
  echo "$number$suffix"
elif [[ $rest == +* ]]; then
  echo "$number+$label$suffix"
else
  echo "$number~$label$suffix" # a pre-release sorts before its release
fi
