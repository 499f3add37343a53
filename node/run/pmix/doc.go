// Package pmix is the supervisor's side of a step's PMIx server. The server itself is the program muster-pmix, which loads libpmix
// and runs as the job's user.
//
// Most steps never use PMIx, so they get only a listening socket on the loopback interface and the variables that name it. The
// first task that connects starts muster-pmix. Each connection is then passed to that program, and its fences, direct modex
// requests and failures cross nodes on the tree of package pmi.
//
// Invariants:
//   - A connection has no effect unless its first message names the step's namespace, which other users cannot guess.
//   - No method waits for muster-pmix, except Hear and Close, which wait for a bounded time.
//   - Everything that was started ends in Close.
//
// It is called by node/run/supervise, which starts and reaps the process. cmd/muster-pmix uses its wire functions.
//
// It is not meant for other programs.
package pmix
