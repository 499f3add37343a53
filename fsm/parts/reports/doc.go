// Package reports takes in the journals of agents. It handles the ends of steps, cleanups and failed preparations, and passes the other lines
// to the parts whose subject they are.
//
// It is a part of the state machine; fsm/README.md shows its place.
package reports
