package health

import "time"

const (
	// defaultInterval and defaultTimeout are those of a check that names none.
	defaultInterval = 300 * time.Second
	defaultTimeout  = 60 * time.Second
	// defaultPrologTimeout is that of prolog and epilog where the cluster names none.
	defaultPrologTimeout = 300 * time.Second
	// maxOutput is how much of the end of a program's output is kept. A broken check must not fill the log.
	maxOutput = 64 << 10
	// maxReason bounds a message in bytes, and maxFindings the findings of one program. A broken check must not fill the state.
	maxReason   = 500
	maxFindings = 16
	// maxConditions bounds what is told of a node by its programs: the agent has findings of its own.
	maxConditions = 40
	// drainAfter is how long output is read after a program has ended: what it left behind may hold it open.
	drainAfter = time.Second
	// leaveAfter is how long a killed program may take to end before it is left alone. It may be in uninterruptible sleep.
	leaveAfter = 5 * time.Second
	// tellAgain is the pause before the log says again that a check is not run.
	tellAgain = 10 * time.Minute
	// reportDelay is how long jobs may still arrive that were placed before the controllers learnt of a finding.
	reportDelay = 2 * time.Second
	// idleQuiet is how long a node must have been without work before a check for idle nodes starts: jobs come in bursts.
	idleQuiet = 5 * time.Second
)
