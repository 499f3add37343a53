// Package timeflag reads the times that --from and --to take, so that all commands of muster accept the same ones.
//
// It is called by the command packages beside it, and reads no clock.
package timeflag
