// Package admin has the commands that administer the control plane: cluster with its members, configuration and upgrades; apply; webhook; audit.
//
// It is called by cmd/muster. It checks no rights: the controllers do.
package admin
