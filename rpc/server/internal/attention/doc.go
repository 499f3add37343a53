// Package attention makes the one list of what needs a person. The console's overview, `muster cluster status`, the
// metrics and chat show this list, and decide nothing themselves: a new matter that is added here reaches them all.
//
// The list is made from the present view for each caller, so it is never older than a job's own page. It costs one pass
// over the nodes and one over the jobs that have an intervention, which the state indexes. Other jobs are not read.
package attention
