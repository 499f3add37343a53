// Package backups has `muster backup` and `muster cluster recover`.
//
// The cluster gets only the public half of a recovery key.
//
// It is called by cmd/muster, by package admin for the recovery, and by package install for the first key. It never takes a secret
// as an argument.
package backups
