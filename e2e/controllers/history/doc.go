// Package history tests on real clusters that finished jobs move to the controllers' history stores without being lost or
// duplicated, and that everything that works on a finished job works on an archived one.
package history
