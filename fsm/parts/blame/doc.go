// Package blame charges failures to nodes and to the machines of pods, drains those that fail too often, and keeps a job's suspects.
//
// It ends no work.
//
// It is a part of the state machine; fsm/README.md shows its place.
package blame
