// Package ageing tests that what a busy cluster holds stops growing once its retention has passed. `make ageing` runs both tests;
// otherwise only the test of the rule for "levels off" runs.
//
// The virtual test drives the real state machine and the leader's planner through six weeks. Users, nodes, the pool's provider and the
// archiver's choice of jobs are models. It measures every table and index of the state, the snapshot and the heap.
//
// The real test keeps a `muster dev` cluster busy for DURATION. It measures the memory, descriptors, goroutines and directories of each
// controller and agent. The history store and the daemons' logs grow by design, and are not judged.
package ageing
