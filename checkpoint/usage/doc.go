// Package usage adds up the device time of jobs by account, user and calendar period. It is pure.
//
// Its input is the spans of checkpoint.Spans, so a report and `muster goodput` cannot disagree. Sums are whole
// device-milliseconds: they do not depend on the order of jobs, and the rows add up to the total. The controller's handler feeds a
// Report from the replicated state and from the history store, which keeps each job as Job.Encode writes it.
//
// It is not meant for other programs.
package usage
