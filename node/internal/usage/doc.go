// Package usage finds the processes of running steps and measures what their tasks use (sstat).
//
// A task's processes are those in its cgroup. Without cgroups they are the descendants of the step's supervisor, and
// the processes whose environment has the step's cookie. One that has left its task and cleared its environment counts for the first task.
//
// Package node calls it, without a lock: it only reads /proc and cgroups, and its only state is a cache.
package usage
