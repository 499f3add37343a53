// Package ettr simulates what failures cost a large job: the share of its time that is useful training (ETTR, the effective training time
// ratio). It writes down jobs, attempts and ledgers as the state machine does, lets checkpoint.Goodput split the time, and compares the
// result with a closed formula. Muster's times are measured; those of the training are assumptions, listed in assumptions_test.go.
package ettr
