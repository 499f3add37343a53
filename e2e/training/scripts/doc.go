// Package scripts checks that batch scripts are safe with --auto-resume, and no worse off than with --requeue.
//
// A seed composes a script out of what people write (script_test.go), around a small training program (internal/train), and
// chooses its fault and the jobs around it (surroundings_test.go). The script runs with each of the two options, undisturbed and with
// that fault. It also runs undisturbed with --auto-resume=observe, which must equal --requeue. The judge reads the program's own
// record and its files, and asks Muster only how the jobs have ended. It applies absolute rules (rules_test.go), and compares the
// two options (judge_test.go).
//
// Some scripts need a declaration in a policy file to finish. Such a script first runs without it, where the absolute rules hold too,
// so that the summary lists only those that really need one. A restart that does no harm is no failure, and neither is a hold where
// --requeue fails too, but the summary counts both.
//
// CI runs a few seeds. MUSTER_SEEDS selects others, and a failure prints its script:
//
//	MUSTER_SEEDS=1-300 go test -tags integration -timeout 1h -v ./e2e/training/scripts
//
// A change to the generator gives every seed another script.
package scripts
