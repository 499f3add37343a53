// Package outage takes the controllers away from a large job with --requeue, on real agents with the default lease. Each agent has a
// network namespace of its own. By default the job has 100 nodes; with MUSTER_CAMPAIGN=1 it has 250, and the longest outage lasts ten
// minutes. The test loads the machine on purpose, so `make test-heavy` runs it alone.
package outage
