// Package priority says in which order jobs wait: it weighs what was used, and makes a job's priority of its factors.
//
// Everything is integer arithmetic on the replicated state and a time, so that every controller says the same. Factors are in millionths. Past use
// counts half after each half-life; how the tree of accounts shares is in share.go.
//
// Called by fsm, which charges use, by sched/control, which orders jobs, and by rpc/server, which explains the order. It changes nothing.
//
// It is not meant for other programs.
package priority
