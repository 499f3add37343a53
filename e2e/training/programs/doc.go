// Package programs runs real training programs under --auto-resume, against a table of failures.
//
// Each program in testdata uses its framework as the framework's documentation does. It names nothing of Muster, has data loader
// workers, and finds its own checkpoint. Never adapt one to Muster to make a test pass. Its only addition is a call of probe.py
// after each step and at the end, which records the steps and the final weights, and injects faults. The tests judge by that
// record, not by what Muster reports.
//
// The program "lab" has a format and a log that Muster does not know, and a policy file that describes them.
//
// To add a program, add a row in programs_test.go. To add a failure, add one in failures_test.go, and an order in probe.py if the
// fault arises inside the process. This runs one cell of the table:
//
//	go test -tags integration ./e2e/training/programs -run EveryProgram/trainer/rollback
//
// The tests need root and .ci/install-frameworks. CI runs only the mixed runs. `make test-heavy` runs the tables of
// failures and hangs, and `make test-quiet` a hang at the default limit and the sound jobs that must not be taken for hung.
package programs
