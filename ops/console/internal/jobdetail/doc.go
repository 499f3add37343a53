// Package jobdetail is the console's page of one job: its timeline, plots, goodput, failures, evaluations, output, GPU use and reason
// for waiting, what Muster did to it, and the confirmations to cancel, hold, release, restart and requeue it.
//
// Only the job itself is required. A section whose call fails, or is refused to the viewer, says so and leaves the others alone. The
// page's size is bounded whatever the number of steps, nodes or checkpoints. Causes and losses come from rpc/jobreport, as the muster
// command's do.
package jobdetail
