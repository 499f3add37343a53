// Package joboptions tests mail, minimum time limits and per-node minimums from the command line to a real cluster. Its mail
// program is a script that writes to a file. It has no code outside its tests.
package joboptions
