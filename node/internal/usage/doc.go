// Package usage finds the processes of running steps and measures what their tasks use (sstat).
//
// A task's processes are those in its cgroup. Without cgroups they are the processes whose environment has the step's cookie, and
// their descendants; a process that has both cleared its environment and left its parents is then missed.
//
// Package node calls it, without a lock: it only reads /proc and cgroups, and its only state is a cache.
package usage
