// Package writequeue lets the agent write files under its lock, and still renew its lease and report when the file system hangs.
//
// Invariant: writes run one at a time, in order, and none is dropped. Only writes whose failure the agent tolerates belong here,
// because a late one is lost if the process dies.
package writequeue
