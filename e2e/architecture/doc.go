// Package architecture enforces the architecture with tests: which package may import which, where outside libraries stop, and that
// every package is documented. It also tests the scripts of CI. It has no code of its own.
package architecture
