#!/bin/sh
# Usage: rewrite.sh DIR
#
# Makes the freshly generated code in DIR and DIR/*connect call package lazyproto.
set -eu
set -- "$1"/*.pb.go "$1"/*connect/*.connect.go
sed -E -i \
  -e 's|^import \($|&\n\tlazyproto "github.com/muster-hpc/muster/proto/internal/lazyproto"|' \
  -e 's|^func init\(\) \{ (file_\w+_init)\(\) \}$|func init() { lazyproto.Register(\1) }|' \
  -e 's/^func \(.*\) (ProtoReflect|Descriptor|Type)\(\) protoreflect\.\w+ \{$/&\n\tlazyproto.Load()/' \
  -e 's|^\t\treturn connect\.Spec\{$|\t\tlazyproto.Load()\n&|' \
  "$@"
gofmt -w "$@"
