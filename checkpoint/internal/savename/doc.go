// Package savename applies a job's description of its saves to paths: which are saves, of which step, and where their
// markers and pointers are. The description has passed policy.CheckLayout. The package reads no files.
package savename
