// Package outcome turns a supervisor's states into what the controllers are told: the exits of tasks, the failure that ends a step on
// all its nodes, and the report of a step's end. It also has the error with which a preparation fails.
//
// It keeps no state. The agent and its parts call it.
package outcome
