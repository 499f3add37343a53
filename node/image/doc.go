// Package image implements "muster-container resolve" and "muster-container fetch", which the agent runs as the job's user.
// Package imagespec describes the messages, and the agent's package imagecache decides where images go and how much space they get.
//
// Invariants: a fetch asks for disk space before it uses the space, and reports success only when the image is on disk. After a failure
// the agent removes what the fetch wrote.
package image
