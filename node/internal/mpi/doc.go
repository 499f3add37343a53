// Package mpi plans the PMI service of a step (srun --mpi=pmi2): the rank layout, and the key with which the supervisors of the
// step's nodes authenticate each other. The supervisors run the exchange itself (package node/run/pmi).
//
// Invariant: all nodes of one placement of a step derive the same key, and no other step or placement has that key.
//
// Package node calls it when it prepares and starts a step. All functions are pure.
package mpi
