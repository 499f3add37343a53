// Package standby starts a lease keeper when the agent of a busy node is away, and stops the keeper when the agent is back.
//
// Three processes take part. The agent starts the watchdog (muster-supervisor watch DIR/keeper) with the node's first attempt, or when
// another node counts on it as a witness. The watchdog counts the agent's heartbeats and, when they stop, runs the keeper: the
// agent's own program, from a copy in DIR/keeper. All three share one page of memory, the Board.
//
// Invariants:
//   - A node has at most one watchdog (a file lock), and a keeper never outlives its watchdog.
//   - Nothing here moves a deadline or grants a lease. The Board only repeats what agent and keeper have been granted.
//   - Nothing here signals the agent. A hung agent may wake at any time; Board.Takeovers tells it that its memory is out of date.
//   - Once the watchdog runs, neither it nor the keeper needs an installed program.
//
// The package is linked into muster-supervisor: it uses no network and reads no key.
//
// It is not meant for other programs.
package standby
