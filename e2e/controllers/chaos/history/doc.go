// Package history is the record of one chaos run: the clients' requests, the jobs as Muster reports them, the jobs' own logs, the
// controllers' digests and the journal of faults. Package workload fills a Record, and package check judges it.
//
// Times are from the machine's real clock, unless a field says that it is state time. The package talks to no cluster.
//
// It is not meant for other programs.
package history
