#!/usr/bin/env bash
# Usage: build.sh DIR
#
# Builds muster-gpu and muster-pmix into DIR, so that they start with an older glibc than this machine's. package.sh runs it at the
# top of the repository, and sets GO, GOARCH, CC and LDFLAGS. The C compiler's flags stay those of `make build`, to share its cache.
set -euo pipefail

versions=ops/deploy/glibc/versions.S
# Go tries out the C linker with the -Wl flags, but without the file. With -Wl,--wrap every try would fail, and Go would leave out
# flags that it needs.
wraps=$(sed -nE 's/^pin (\w+).*/-Xlinker --wrap=\1/p' $versions | xargs)
# An old glibc has the functions in these libraries, and finds them only if the libraries come before libc.
libraries='-Wl,--push-state,--no-as-needed -l:libpthread.so.0 -l:libdl.so.2 -Wl,--pop-state'

# netgo leaves out glibc's resolver, which neither program uses.
CGO_ENABLED=1 GOOS=linux $GO build -trimpath -tags netgo -ldflags "$LDFLAGS -extldflags '$versions $wraps $libraries'" \
  -o "$1/" ./cmd/muster-gpu ./cmd/muster-pmix
