// Package site checks guarantee G11: a run that can train, trains; otherwise a person is told.
//
// From a seed it generates two months at a small site: a busy queue, trainings of weeks, failures, reservations,
// maintenance, and changes to the rules that can keep a job pending. The state machine, the planner and the control
// loops are the real ones, in virtual time. Nodes, programs, users and operators are models.
//
// model_test.go says what keeps a run from training. It reads the site's rules and the owners of nodes from the state, and never asks
// the planner. judge_test.go holds Muster to that model.
//
//	go test ./e2e/models/site -run TwoMonths -first-seed 1 -seeds 200
//	go test ./e2e/models/site -run TwoMonths -first-seed 17 -seeds 1 -story 500
package site
