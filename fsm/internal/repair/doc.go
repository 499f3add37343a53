// Package repair decides how the automatic repair of a node goes on, and whether Muster may drain one more node.
//
//	QUEUED -> DRAINING -> ACTING -> TESTING -> back in service
//	                        ^          |
//	                        +-- fails -+-> NEEDS_PERSON, when no action is left
//
// Invariants: an action begins only on a node without jobs. No more nodes are ACTING or TESTING than the cap. A repair never ends a
// drain that a person has set. A suspect never keeps a node with a proven fault from being drained.
//
// Package fsm calls it for each changed node and at each tick, and stores the result. It changes no state itself.
package repair
