// Package reserve says which nodes are kept for whom, and when: the times of reservations, who may use each, and what keeps a job from a node.
//
// It is pure arithmetic on reservations and times in whole seconds, and reads no state: Apply, the API and the planner's translation ask it and get the
// same answer. A Book has all reservations at one revision and never changes.
//
// It is not meant for other programs.
package reserve
