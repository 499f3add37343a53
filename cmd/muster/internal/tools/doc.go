// Package tools has the commands for development: dev, bench and simulate.
//
// It is called by cmd/muster. It has the flags and the output; the work is done under cmd/internal/tools and by muster-bench.
// It never contacts an installed cluster.
package tools
