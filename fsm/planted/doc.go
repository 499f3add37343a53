// Package planted is deprecated and has no effect, like the Faults types of fsm, fsm/replica, rpc/server and sched/control. The bugs that
// their fields name exist only in the overlay of e2e/controllers/chaos/planted, which `make test-planted` compiles.
//
// It is not meant for other programs.
package planted

// Active is deprecated and returns false.
func Active(bool) bool { return false }
