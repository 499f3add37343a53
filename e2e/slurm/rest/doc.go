// Package rest tests Slurm's REST API: curl calls `muster rest` in front of a real cluster.
package rest
