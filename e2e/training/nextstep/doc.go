// Package nextstep measures the time from a failure to the next training step, under Muster, torchrun and Slurm.
// It runs only with `make bench-recovery`, and docs/benchmarks.md has the method and the results.
//
// Every trial has hosts of its own, in namespaces. Trials wait for their timeouts together, but take turns to start PyTorch.
// A slow recovery is a result and fails nothing.
package nextstep
