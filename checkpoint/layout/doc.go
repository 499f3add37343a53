// Package layout knows how training frameworks lay out checkpoints, and finds those below a directory: where each is, of which step, and
// whether it is complete. docs/reference/checkpoint-layouts.md says for users what counts as complete.
//
// Rules. A checkpoint is complete if its layout's own mark says so, the pointer beside it agrees, and every file that it needs is there and
// whole as far as sizes, headers and ends tell. Something that is missing or torn makes it partial; what nobody can tell makes it unknown.
// Marks are not believed alone: a save over an older checkpoint leaves the old mark in place while it goes on.
//
// Invariants: nothing is ever unpickled, written or executed; every number of files, bytes and levels has a bound, and what
// lies behind a bound is unknown, never complete. There is no clock: Options say what time it is.
//
// Called by checkpoint/store in a process of its own, because file systems hang. It has io/fs's interfaces and does no I/O but through them.
//
// It is not meant for other programs.
package layout
