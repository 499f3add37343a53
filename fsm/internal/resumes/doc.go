// Package resumes keeps a job from starting over in silence. It says whether an attempt lacks the checkpoint that it
// should start from, and compares what the program then does with the checkpoint that Muster named.
//
// Invariant: a job is held once for one loss, so a release lets it start with what is left.
//
// fsm calls it from feature level 11 on. It changes no state.
package resumes
