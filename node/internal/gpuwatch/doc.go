// Package gpuwatch turns what a gpu.Monitor knows into node conditions. It also finds processes on GPUs that belong to no job, and
// notices when the node's GPUs no longer match the specification that it joined with.
//
// Invariants:
//   - Only a failed driver is reported before the first reading, or before that reading is overdue: the controllers keep what they knew.
//   - A silent probe is reported as information and takes no GPU out of service.
//   - Resuming a drained node clears the GPU errors from before the resume, also if the agent restarted during the drain.
//
// The goroutine of Watcher.Run owns the watcher's state. Only the drain state, under its own lock, and isTesting are shared.
package gpuwatch
