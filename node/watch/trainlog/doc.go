// Package trainlog recognises a training in lines of output: a counter that rises beside a loss.
//
// A line is split into labelled numbers (fields.go), whose labels say which is the counter and which the loss
// (entry.go). formats.go lists what some frameworks' lines mean beyond that. A Scanner joins what is spread over several
// lines, follows the counters (series.go) up to their total (extent.go), and judges the losses (divergence.go). It takes
// heartbeats like lines, and tells a running training from an older log that is printed (passage.go).
//
// Invariants:
//   - A counter is compared with checkpoints only if it is known to be the global step. Otherwise time decides.
//   - Only a sure divergence is a failure. A likely one is a warning.
//   - A finished training does not look short. In doubt it has no total, or has reached it.
//   - No text of a line gets into a message.
//   - A Scanner is a pure function of its lines and of the times that are passed in, and its memory is bounded.
//
// It is called by the packages joblog, firsterror and progress.
package trainlog
