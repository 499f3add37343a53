// Package rest serves Slurm's REST API (slurmrestd, v0.0.41 to v0.0.44) as a client of Muster's API.
//
// Invariants: every call to the cluster carries the token of the HTTP request that caused it, on a client of its own; the server has
// no token and keeps nothing between requests. Listings are the documents that scontrol, sacct and sdiag print with --json: those
// commands run in this process, without its environment. Package accountdoc writes accounts, users and QOS.
//
// It is called by `muster rest`. It decides nothing about permissions: the controllers do.
package rest
