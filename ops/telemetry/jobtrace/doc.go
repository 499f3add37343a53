// Package jobtrace defines the traces of jobs: which spans exist, their ids, and how many are recorded.
//
// A job stores one trace context, that of its submit span. The ids of all later spans are hashes of that context and of job, attempt
// and step, so controllers and agents build one tree without talking about it, and any leader can continue it.
//
//	submit                  the controller that took the call; "recover" for each later attempt, as the root of a new trace
//	├── commit              the same controller
//	└── place               the leader
//	    ├── launch          the leader; the parent that tasks get in TRACEPARENT
//	    │   ├── prepare     each agent
//	    │   ├── exec        each agent
//	    │   └── launch      each step of srun, with its own prepare, exec and run
//	    └── run             the leader
//
// Invariants: a parent span ends when the job starts at the latest, so the trace of a job that runs for weeks is connected meanwhile.
// A span that is recorded twice has the same id.
//
// The package does no I/O and links no OpenTelemetry; ops/telemetry/traces exports its spans.
//
// It is not meant for other programs.
package jobtrace
