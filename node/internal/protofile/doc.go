// Package protofile stores one protobuf message per file in the agent's directory, readable by the agent only. Files are replaced
// atomically (package ops/host/atomicfile).
package protofile
