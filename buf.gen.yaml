version: v2
plugins:
  - local: ["go", "tool", "-modfile=go.mod", "protoc-gen-go"]
    out: proto
    opt: paths=source_relative
  - local: ["go", "tool", "-modfile=go.mod", "protoc-gen-connect-go"]
    out: proto
    opt: paths=source_relative
  - local: ["go", "run", "./proto/internal/openapigen"]
    out: proto
    strategy: all
