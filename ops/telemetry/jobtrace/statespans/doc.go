// Package statespans records the spans that follow from the replicated state: placement, launch, run and recovery. Their times are
// the state's, so it does not matter which controller led when they began.
//
// Invariants: only the leader records. A new leader repeats the spans of the last seconds, which its predecessor may not have
// exported; repeated spans have the same ids. The package reads immutable views on its own goroutine, and never delays scheduling.
//
// It is called by muster-controller when tracing is on.
//
// It is not meant for other programs.
package statespans
