// Package upgrade replaces the processes of a running cluster with another build, one at a time and under load, and rolls back.
//
// The file "releases" lists the builds to start from: name, commit and feature level. The tests start from the newest one before this
// tree's version; with MUSTER_CAMPAIGN=1 from each that has level.Min. A cluster below that level is refused, and raised offline.
// A release is built from git history into ~/.cache/muster/releases, and one that does not build fails the test.
// The stored data of every release is covered by e2e/controllers/stored and fsm/testdata.
package upgrade
