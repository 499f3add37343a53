// Package clients runs programs that were written for Slurm against a real cluster.
//
// testdata/programs drives unmodified submitit, Lightning, Snakemake, dask-jobqueue and Parsl, which .ci/install-frameworks
// installs. testdata/commands has one script for each client, also for those that are not installed: it runs the client's command
// lines and checks what the client parses. Both kinds of script fail with a non-zero exit code.
//
// Everything runs in a network namespace that has only a loopback, because some clients listen on every address.
package clients
