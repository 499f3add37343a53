// Package atomicfile replaces small files so that a reader sees either the old contents or the new ones.
//
// The contents go to a temporary file with a unique, hidden name in the same directory, which is then renamed. Concurrent
// writers are therefore safe, and the last rename wins. The file gets exactly the given mode, whatever the umask or the mode
// of the old file. A failed write removes its temporary file; a killed process may leave one behind.
//
// It is not meant for other programs.
package atomicfile
