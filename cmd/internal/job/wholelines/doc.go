// Package wholelines keeps the lines of several tasks whole on an output that they share.
//
// Invariants:
//   - The bytes of one stream are emitted once, unchanged and in order. No byte is added.
//   - A complete line is never delayed. An unfinished line is held until its end arrives, its stream ends, it has waited long enough
//     to be a prompt or a progress bar, or a bound on memory is reached.
//
// Packages launch and joblogs and `muster logs` call it. It has no clock and no goroutine: the caller reports the time that passes.
package wholelines
