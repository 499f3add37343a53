// Package planted shows that the tests of the guarantees can fail. It compiles bugs into Muster with `go build -overlay`. The source
// tree is never changed, and an ordinary quick test checks that the replacements still apply.
//
// bugs_test.go has a bug for each property of package check. `make chaos-planted` makes a chaos run on each bug, and fails unless that
// bug's property is violated. BUGS=name,name selects. Every SEED must do: if one misses a bug, strengthen the workload, the faults or
// the check.
//
// switches_test.go has the bugs for unit tests and the simulation. `make test-planted` compiles them all at once, and runs the tests
// with the build tag "planted", each of which switches a bug on.
//
// safety_test.go has a bug for each rule of the safe defaults, and names the unit test that `make test-planted` must see fail.
package planted
