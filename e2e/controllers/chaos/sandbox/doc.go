// Package sandbox runs a test in network, mount and PID namespaces of its own, with cgroups of its own.
//
// The process that `go test` starts only supervises: it starts the test again inside the namespaces, and removes the cgroups
// afterwards. When the first process of the sandbox ends, the kernel kills all others, which releases their mounts, links and
// loop devices. So the cleanup does not depend on how the test ended.
//
// It is not meant for other programs.
package sandbox
