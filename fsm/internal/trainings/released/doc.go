// Package released has the rules on trainings of feature levels 11 to 13. They guess from a script's text and from the likeness
// of commands which steps are trainings, and whether those are stages or trials.
//
// Invariants: the rules are frozen, because old logs must replay to the same states. They apply only to jobs that package
// judge does not judge. It changes no state.
package released
