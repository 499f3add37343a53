// Package scriptcheck finds what in a batch script defeats the recovery that its job asks for.
//
// It reads the script's text and runs nothing. Where the text leaves a doubt it stays silent, because a false warning
// teaches users to ignore the true ones. Patterns are compiled on use, which few submissions reach.
//
// sbatch calls it, and through sbatch `muster start` does.
package scriptcheck
