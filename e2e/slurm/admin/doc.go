// Package admin tests against a real cluster what scontrol update changes, and the figures of sinfo and sdiag. It has no code outside
// its tests.
package admin
