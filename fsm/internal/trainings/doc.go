// Package trainings works out which steps of a script are trainings, from when they ran and when the job saved or
// reported progress. It says whether a training has failed or was interrupted although the script succeeded, whether it
// is a trial of a sweep, and which checkpoint belongs to a step if the script has several trainings.
//
// Invariants: it stores nothing, so a save that is found late counts like any other. Without evidence about a step, the
// step is no training, and gets the checkpoint that the script got.
//
// fsm calls it from feature level 11 on. It changes no state.
package trainings
