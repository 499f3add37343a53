// Package submission tries jobs out, and finds the mounts that their directories are on at the submit host. With those,
// a node can tell a missing mount from a path that never existed before any attempt has run.
package submission
