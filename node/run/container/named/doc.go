// Package named keeps the containers that users have named (--container-name) on a node: ROOT/UID/NAME is the directory of one.
// Where containers end with their job, JobDir takes the place of ROOT/UID.
//
// Invariants:
//   - A container is never removed while a step uses it: the step holds a shared lock on its directory, and removal needs an exclusive one.
//   - One step at a time creates, starts or joins a container.
//   - A user keeps at most MaxPerUser idle containers, each for at most MaxIdle.
//   - Everything below ROOT/UID is the user's, so the agent follows no link out of it and waits for no lock in it.
//
// Callers: the agent (UserDir, Expire), and as the user muster-container and "muster containers" (Open). The package reads no file of
// a container.
//
// It is not meant for other programs.
package named
