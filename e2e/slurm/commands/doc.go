// Package commands tests the path of the Slurm-named commands through the local agent, and their direct calls when that path fails.
// It has no code outside its tests.
package commands
