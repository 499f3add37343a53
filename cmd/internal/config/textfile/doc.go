// Package textfile reads text files as editors on any system save them.
//
// It is called by the readers of cluster files and of Slurm's configuration. It never interprets the text.
package textfile
