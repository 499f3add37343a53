// Package spool holds the output of a listing until its last page has arrived, so that the output can be sorted, and a failure prints
// nothing.
//
// A decoded job takes 2 KB and its JSON twice that, but compressed output takes about 100 bytes a job. A command therefore formats each
// page as it arrives, and keeps only the text.
//
// It is called by the commands that list jobs, and by muster rest. It uses no file.
package spool
