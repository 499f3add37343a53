// Package scripts checks that no batch script is worse off with --auto-resume than with --requeue.
//
// A seed composes a script out of what people write (script_test.go), around a small training program that knows nothing of Muster
// (internal/train). The script runs with each of the two options, undisturbed and with one failure. It also runs undisturbed with
// --auto-resume=observe, which must equal --requeue. The judge (judge_test.go) reads the program's own record and its files. Of
// Muster it asks only whether the last job has completed.
//
// Some scripts need a declaration in a policy file. Such a script first runs without it, so that the summary lists only those that
// really need one. A restart that does no harm is no failure, but the summary counts the needless ones.
//
// CI runs a few seeds. MUSTER_SEEDS selects others, and a failure prints its script:
//
//	MUSTER_SEEDS=1-300 go test -tags integration -timeout 1h -v ./e2e/scripts
//
// A change to the generator gives every seed another script.
package scripts
