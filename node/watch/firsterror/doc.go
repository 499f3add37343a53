// Package firsterror finds the error that explains the end of a step's tasks on this node.
//
//	each file's last crash (reader.go, window.go) --> its errors (scan.go, table.go) --> the first cause (choose.go)
//
// The output is read once, when the step has ended, so every job is covered and a running one costs almost nothing.
// While a step runs, only the sizes of its local spool files are noted, which tell later how old a line is.
// A Detector (detector.go) tells package joblog of an uncaught exception in a step that has not ended.
//
// Invariants:
//   - A user's file is read with the user's rights, and never before the offset at which the step began.
//   - An error is attributed to this node only if no other node's lines can be in the same file.
//   - The bytes read, the time spent and the result are bounded, whatever the tasks have written.
//   - A crash is read from its beginning or not at all, so a bound never makes a later error look like the first.
//
// The agent sends the result with the step's end. The controllers compare the nodes' results, and decide.
package firsterror
