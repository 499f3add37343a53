// Package store keeps backup archives in a directory or in an S3 bucket.
//
// An archive appears under its name only when it is complete. S3 credentials come from the environment or a file of the host
// that runs the code; they are never part of a location, and never appear in an error.
//
// It is not meant for other programs.
package store
