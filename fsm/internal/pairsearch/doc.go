// Package pairsearch runs the rounds in which the nodes of a hung job are tested in pairs.
//
// A search is a part of an open diagnosis. The nodes delay the confirmation of their cleanup while Attempt.pair_search
// is set, so the job keeps its devices, and whatever closes the diagnosis ends the search. Each round moves the
// deadline of the diagnosis, which the leader enforces. The result is evidence; package diagnosis decides what follows.
//
// Invariant: a test speaks against its nodes only if both have run it at the same time and answered.
//
// The functions are pure, and only fsm calls them.
package pairsearch
