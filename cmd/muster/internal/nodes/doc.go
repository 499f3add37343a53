// Package nodes has the commands that list, drain, reboot and power nodes, and `muster plan`, which previews a drain.
//
// It is called by cmd/muster, and by package jobs for `muster show`. It asks the controllers, and never a node itself.
package nodes
