// Package confine decides how a step is isolated (cgroups, denied devices, resource limits, nice value, private /tmp and /dev/shm),
// and removes the cgroups and private directories of attempts that have ended. The supervisor applies the plan.
//
// Invariants:
//   - A step is denied every GPU that it does not hold, and every GRES device that its job does not hold.
//   - Only Destroy kills processes. RemoveStale leaves a cgroup with processes alone, even that of an unknown attempt.
//
// Package node calls it, without a lock: a Node never changes.
package confine
