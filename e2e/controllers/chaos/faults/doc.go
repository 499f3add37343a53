// Package faults has the faults of a chaos run, and the schedule that a seed gives.
//
// A fault is a type in a file of its own, with an entry in Kinds. Every choice is made when the schedule is planned, so a seed
// always gives the same faults; a few look for a busy node or a follower when they begin. Faults overlap unless they claim the same
// part of a host.
//
// Faults stay within the guarantees of docs/architecture.md: a disk is erased only while the other controllers are healthy, and
// clocks differ by less than a token's leeway. Only a node that wakes from a long pause may overlap with the next attempt, which
// package check allows for a moment.
//
// It is not meant for other programs.
package faults
