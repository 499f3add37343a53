// Package recipients chooses the processes of a task that get a signal, so that the task's program can save.
//
// The program needs its data loaders, the filters of its output and the wrappers around it, and most of them would die
// of the signal. A launcher would pass the signal on to all of them. So the signal goes to the processes that handle it.
//
// Invariants:
//   - If no program of a task handles the signal, no process is spared.
//   - In doubt, a process that handles the signal gets it.
//
// The supervisor calls it. It only reads /proc, and sends nothing.
package recipients
