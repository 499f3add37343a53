#!/usr/bin/env bash
# Usage: record.sh PROFILE
#
# Writes the CPU profile of controllers and agents under everyday work to the file PROFILE. `make profile` runs it at the top of the
# repository, after `make build`.
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -a bin "$work/bin"
mkdir "$work/profiles"

profiler=$PWD/ops/deploy/pgo/testdata/profiler.go
cat >"$work/overlay.json" <<END
{"Replace": {"$PWD/cmd/muster-controller/profiler.go": "$profiler", "$PWD/cmd/muster-agent/profiler.go": "$profiler"}}
END
CGO_ENABLED=0 $GO build -trimpath -overlay "$work/overlay.json" -ldflags "-X main.profileDir=$work/profiles" \
  -o "$work/bin/" ./cmd/muster-controller ./cmd/muster-agent

for benchmark in throughput launch submit; do
  # A missed target does not matter here, but a benchmark without results has failed.
  { "$work/bin/muster" bench "$benchmark" --repeat 2 || true; } | grep "^$benchmark "
done
$GO tool pprof -proto -output "$1" "$work"/profiles/*.prof
