// Package totals owns the sums that outlive jobs: the usage of accounts, users and QOS, and the counts of failures and recoveries.
//
// Invariant: usage never falls below zero. fsm calls it when an attempt starts, is charged or ends, and sees to it that each second is
// charged once. It never changes a job or an attempt.
package totals
