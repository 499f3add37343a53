// Package indexes is sets of the indexes of an array's elements, and how they are written: "0-15:4,20".
//
// A Set is a list of runs, so that a million elements cost what one does, also when every second has gone. Values never change: operations
// return new ones, whose text depends on nothing but the operations that led there, so that replicas agree.
//
// fsm keeps such texts in its records, the planner's translation and the commands read them. The package has no state and does no I/O.
//
// It is not meant for other programs.
package indexes
