// Package rootless tests tasks in containers without a cluster: the built muster-supervisor and muster-container run a busybox image
// with a real runtime, as an ordinary user. The tests need root, to become that user.
//
// Every test runs under runc and then under crun, and some under Apptainer. MUSTER_TEST_RUNTIME names a single runtime for all of
// them, which may also be enroot.
package rootless
