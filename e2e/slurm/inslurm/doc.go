// Package inslurm tests Muster beside a real Slurm: `muster start` as an ordinary user inside its allocations, the loan of its nodes to a pool,
// and the import of its history. It has only tests, which need root and what .ci/install-slurm installs.
package inslurm
