// Package sidebyside tests `muster bench slurm` and `muster bench growth` against a real Slurm. It needs root and what
// .ci/install-slurm installs; MUSTER_TEST_SLURM_PATH names other directories of Slurm's programs.
package sidebyside
