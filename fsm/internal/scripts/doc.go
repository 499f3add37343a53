// Package scripts has plain facts about a batch script's attempts: their steps, saves, signals and successors. Package judge and
// the released rules both build on them.
//
// Invariants: it reads no script's text, compares commands only for equality, and changes no state.
package scripts
