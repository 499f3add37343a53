// Package progress hears the steps and heartbeats of the jobs on a node, and tells the controllers of them once a minute.
// By default the controllers judge a silence (fsm/internal/silence). This package measures a job's own --hang-timeout,
// which can be shorter than that minute, and the timeout of an attempt that the controllers do not watch.
//
// Invariants:
//   - Only silence that was watched counts: none while the machine or the agent stood still. A restarted agent counts
//     anew, with the rhythm that the job had.
//   - Only the attempt's first node measures a timeout. It hears of other nodes' signs and of saves through the controllers.
//   - A job is judged by its own rhythm only once it has one, and begins a new one when the step that trained has ended.
//   - A node does not report what another node reports already.
//   - A heartbeat costs a map entry: nothing is written for it, unless it announces a silence or ends one.
//
// It is called by package watch. It ends nothing: it reports, and the controllers decide. TryLog is for
// `muster policy try`.
//
// It is not meant for other programs.
package progress
