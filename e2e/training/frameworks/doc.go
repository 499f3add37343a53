// Package frameworks compares Muster's checkpoint verdicts with the training frameworks themselves. Each framework saves real
// checkpoints, every file is damaged in turn, and whatever Muster calls complete must resume with exactly the saved state.
//
// The tests have the build tag "integration" (make test-integration). They need the conda environments that
// .ci/install-frameworks creates.
package frameworks
