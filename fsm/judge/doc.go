// Package judge concludes from what a job's processes did whether its trainings have ended well.
//
// It gathers the processes that have provably trained (process.go), says how each has ended (ending.go), and joins them into
// trainings by where they save (history.go, copies.go). One table gives the verdict (rules.go), and judge.go words
// it as a command.
//
// Invariants:
//   - It reads no script, and only tests command lines for equality.
//   - Only proven or declared evidence moves a save. An inference costs one restart at one place.
//   - It runs in the leader, and Apply never calls it. So a change to it needs no feature level.
package judge
