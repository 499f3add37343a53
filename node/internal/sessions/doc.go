// Package sessions puts login sessions into the cgroups of their users' jobs, and kills them when the job ends or self-fences.
//
// Invariants:
//   - Its only state is the cgroups, so a restarted agent and a lease keeper need no record of sessions.
//   - No session enters an attempt after End, provided that Config.Jobs stopped listing the attempt before.
//   - Sessions have a step cgroup of their own. Their exits, usage and OOM kills are never those of a task.
//
// Package node calls it, never with Agent.mu held: moving a process can take long, and must not delay the lease.
package sessions
