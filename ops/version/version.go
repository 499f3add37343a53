// Package version knows which build this is. Every program imports it; it imports only the standard library.
//
// It is not meant for other programs.
package version

import "runtime/debug"

const unknown = "unknown"

// Version is a tag or a commit. The Makefile sets it; after `go install` it is the module's version.
var Version = unknown

func init() {
	if Version != unknown {
		return
	}
	if build, ok := debug.ReadBuildInfo(); ok && build.Main.Version != "" && build.Main.Version != "(devel)" {
		Version = build.Main.Version
	}
}

// Slurm is the release of Slurm whose words and output shapes the commands speak.
const Slurm = "24.11.0"
