// Package scripts checks that batch scripts are safe with --auto-resume, no worse off than with --requeue, and judged alike in
// every wording.
//
// A seed composes a script out of what people write (script_test.go), around a small training program (internal/train), and
// chooses its fault and the jobs around it (surroundings_test.go). The script runs with each of the two options, undisturbed and with
// that fault. The disturbed run with --auto-resume is repeated in one other wording (wording_test.go): renamed, in a function, in a
// second file, or driven from Python. Some scripts also run with --auto-resume=observe, which must equal --requeue. Some run on a
// second cluster, whose agents see only the exit status of tasks.
//
// The judge reads the program's own record and its files, and asks Muster only how the jobs have ended. It applies absolute rules
// (rules_test.go), and compares the runs (judge_test.go). compare_test.go says what is a failure, and what the summary only counts.
//
// A false success is excused only if the process had not provably trained, exits cannot be observed and the log states no total,
// the user has told Muster not to act, or nothing shows a NaN. An undeclared sweep may be stopped, but is never wrong. A restart is a
// failure if nothing in the script fails or waits idly.
//
// Some scripts need a declaration in a policy file to finish. Such a script first runs without it, where the absolute rules hold too,
// so that the summary lists only those that really need one.
//
// CI runs a few seeds. MUSTER_SEEDS selects others, and a failure prints its script:
//
//	MUSTER_SEEDS=1-500 go test -tags integration -timeout 2h -v ./e2e/training/scripts
//
// A change to the generator gives every seed another script.
package scripts
