// Package planted shows that the chaos run can fail. For each property of package check it has a bug, which is compiled into Muster's
// programs with `go build -overlay`. The source tree is never changed.
//
// `make chaos-planted` makes a chaos run on each bug, and fails unless that bug's property is violated. BUGS=name,name selects. Every
// SEED must do: if one misses a bug, strengthen the workload, the faults or the check. That the replacements still apply is checked by
// an ordinary quick test.
package planted
