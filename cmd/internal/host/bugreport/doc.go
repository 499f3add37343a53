// Package bugreport writes the archive of `muster bug-report`.
//
// It packs only the texts that its caller names, and removes keys, tokens and the values of variables from each. It
// never walks a directory, so a new file in a run directory cannot reach a report by accident.
package bugreport
