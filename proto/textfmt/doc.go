// Package textfmt quotes a word for the shell, bounds a text's length, and counts things in a message.
//
// It uses only the standard library, so the planner and the programs that start often may import it.
//
// It is not meant for other programs.
package textfmt
