// Package recovery lets nodes, agents and controllers of a real local cluster fail while jobs that opted into automatic recovery run, and checks
// who goes on, who is started again, and from where.
package recovery
