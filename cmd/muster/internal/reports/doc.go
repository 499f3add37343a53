// Package reports has the commands that say where time went: goodput, usage and postmortem.
//
// It is called by cmd/muster. It changes nothing.
package reports
