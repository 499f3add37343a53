// Package rootless tests tasks in containers without a cluster: the built muster-supervisor and muster-container run a busybox image
// with a real OCI runtime, as an ordinary user. The tests need root, to become that user.
//
// Every test runs under runc and then under crun. MUSTER_TEST_RUNTIME names a single runtime.
package rootless
