// Package quota says which limits hold for a job, how much of each is in use, and what a placement or a submission would exceed.
//
// Limits of accounts, users and qualities of service hold while Settings.enforce_accounts is set; licences are always counted.
// A limit of an account is for everything below it. What is set for a user in an account replaces, limit by limit, what the account says for each
// user, and that replaces what the account above says.
//
// Invariants: pure functions of a view; the planner's translation, the API and Apply use the same ones; every refusal names the limit, its value and
// the present use.
//
// Called by fsm, sched/control and rpc/server. The sums are fsm/tally's. It changes nothing.
//
// It is not meant for other programs.
package quota
