// Package replay replays the interruptions of Llama 3's training run against the real state machine, planner and control loops, in
// virtual time. Nodes, the training and the staff are models; assumptions_test.go lists what they assume, each with a flag.
//
//	go test -v ./e2e/models/replay -run Llama3 -seeds 20 -nodes 256
package replay
