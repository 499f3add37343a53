// Package virtual tests the whole system in virtual time: guarantees G1, G2, G5 and G8 of docs/architecture.md, whatever crashes, is
// lost, comes late or comes twice; and G4, with trainings that save checkpoints, some of which are torn (recovery_test.go).
//
// Two ways. The simulation (sim_test.go and its neighbours) is one event heap: a virtual day of three controllers, fifty agents
// and their users. The state machine, the planner, the leader's decisions (sched/control.Manual), the orders for nodes
// (rpc/server.Desired) and the agent's package reconcile are the real ones; the replicated log, the network, the serving of Syncs,
// disks and processes are models. It is exactly repeatable: the same seed gives the same trace. The other way
// (raft_test.go) is real Raft and the real sched/control.Control with their goroutines inside testing/synctest; it is not
// repeatable to the last event.
//
// What is checked after every event is in check_test.go: processes are counted where they run, in the models of the nodes, and
// acknowledgements where they arrive, in the users' ledger, and neither asks the state machine. The state machine's own
// CheckInvariants looks at everything and is therefore called at every checkEvery-th entry, after every restore, and at the end.
// Jobs have spare nodes, recover in place and by rules of their own, are told of their end, and lose nodes while they train; now and then two
// nodes in five lose the controllers. Nodes and witnesses follow the real rules of node/lease/witness (witnesses_test.go); on every third day
// some have older agents and poll their peers.
// Some jobs hang; urgent ones have others suspended or queued again (standstill_test.go).
// Agents are away for hours, alone or all at once, and lease keepers stand in on the busy nodes (outage_test.go).
// On some days ordinary jobs self-fence after a fence delay, and nodes are dead or cut off for longer than that (fence_delay_test.go).
// On other days jobs have replica groups and local checkpoints, change their size and report nodes (membership_test.go).
// On yet others trainings diverge in silence, and retention must keep their newest sound checkpoint (G9, divergence_test.go).
// On days with repair rules, jobs fail wherever they run, and no node may leave service for that (G10, failing_test.go).
// On days with roles, only the declared scope of a failure restarts, and services keep serving while they change (roles_test.go).
// When the day is over the faults stop; then every job must end, with the exit code that its model process had, and nothing
// may be left on any node.
//
// A guarantee counts only when a planted bug makes a test fail: planted_test.go, which `make test-planted` runs. Two bugs are
// planted where they live: reading through VerifyLeader in fsm/replica, answering below what an agent has seen also in rpc/server.
//
//	go test ./e2e/models/virtual                          a dozen seeds
//	MUSTER_CAMPAIGN=1 go test -timeout 0 ./e2e/models/virtual   2,000 seeds, and more of the other tests: about five processor hours
//	MUSTER_SEED=1-500 go test -run Day ./e2e/models/virtual -day 8h   these seeds, with shorter days
//	MUSTER_SEED=17 go test -run Day ./e2e/models/virtual  one seed, with its trace on stdout
//	MUSTER_CAMPAIGN=1 go test -run AgentOutage ./e2e/models/virtual   500 days with agent outages
//	MUSTER_SEED=17 go test -run Raft ./e2e/models/virtual one run of Raft
//
// It is called by nobody and imports everything. It never opens a socket or a file, never starts a process, and never reads the
// real clock but to say how long it took.
package virtual
