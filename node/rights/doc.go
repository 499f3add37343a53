// Package rights does things to files with the rights of a job's user, so that a path that the user named, or a link in its place, leads an
// agent that runs as root nowhere where the user could not go.
//
// Invariants: only a thread that is thrown away takes on the user's ids; the agent's own rights never change. Space that is reserved for
// root, and freedom from quotas, do not come along.
//
// It is called by package node and node/serve. It never looks a user up, and it does not bound how long a file system takes: callers that must
// go on use Within, which leaves the thread behind.
//
// It is not meant for other programs.
package rights
