// Package teststate builds small cluster states for the tests of the backup packages.
package teststate
