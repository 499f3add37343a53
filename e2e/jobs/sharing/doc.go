// Package sharing tests reservations and limits through Slurm's commands, against a real cluster. It has no code outside its tests.
package sharing
