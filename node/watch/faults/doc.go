// Package faults reports the faults of the cluster that a node sees, so that the controllers do not blame a job's failure on its code.
// They weigh the evidence.
//
// It also checks the network. Two nodes of a job can lose each other and keep their leases, so the controllers see no fault while srun
// and MPI fail.
package faults
