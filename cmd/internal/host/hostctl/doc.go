// Package hostctl writes the configuration files of an installed host, and starts, stops and checks its daemons.
//
// A system-wide host under systemd uses the units. Any other host runs its daemons detached, with pid files in the run
// directory and logs in the log directory. Either way a daemon counts as started when it sends systemd's readiness
// notification: its ports are open, but it may not have reached the cluster. While `muster host run` has the daemons,
// their status can be read, but starting and stopping them is refused.
//
// The package knows nothing of certificates or membership; `muster init`, `muster join` and `muster backup restore` do.
package hostctl
