// Package notices tells running jobs of what is coming: notices with their grace periods, deadlines of drains, signals and warnings.
//
// It never ends an attempt.
//
// It is a part of the state machine; fsm/README.md shows its place.
package notices
