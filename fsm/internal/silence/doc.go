// Package silence judges whether an attempt that shows no progress hangs. It is a state machine over apiv1.ProgressWatch:
//
//	STARTING --- a sign ---> TRAINING <--- a sign --- QUIET, FINISHED
//	STARTING, TRAINING --- an inspection finds the next sign overdue ---> QUIET
//	TRAINING, QUIET --- an inspection finds that the training's processes have exited ---> FINISHED
//
// A sign is a training step, a heartbeat or a save. An inspection asks every node for its last sign, and whether its
// processes work.
//
// Invariants:
//   - Only a QUIET attempt hangs, and only after a warning. A job that has never shown a sign is never QUIET.
//   - Only watched silence leads to that verdict: every node has answered, and nothing has excused the attempt.
//   - A verdict raises the limit for the same place in the job, so a wrong one is outgrown.
//
// Package fsm feeds it and carries out what it finds. It reads no clock and no state. All times are whole seconds.
package silence
