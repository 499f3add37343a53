// Package containers runs container jobs of ordinary users on a local cluster, with images from a real registry on loopback.
//
// Its tests need root, to create the users, and skip without docker-registry, busybox, mksquashfs or an OCI runtime.
package containers
