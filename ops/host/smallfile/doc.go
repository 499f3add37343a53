// Package smallfile reads a file that a user names into memory, up to a limit. The name may be a mistake: a checkpoint, or /dev/zero.
//
// A file is read whole or refused, never cut. Pipes and devices are read like any file.
//
// It is not meant for other programs.
package smallfile
