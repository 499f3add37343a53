// Package release builds Muster's earlier releases for tests.
//
// The file e2e/controllers/upgrade/releases lists them. A release is built from git history into ~/.cache/muster/releases. Callers are suites that
// run in a directory directly below e2e.
//
// It is not meant for other programs.
package release
