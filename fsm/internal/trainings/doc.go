// Package trainings answers Apply's questions about a job's trainings.
//
// For a job that the leader judges, the answers come from its stored verdicts and its declaration. Any other job gets those of
// package released.
//
// Invariants: it changes no state, and draws no conclusion that package judge could draw.
package trainings
