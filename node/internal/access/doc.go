// Package access knows as whom a job runs on the node (Accounts), and which other hosts the node trusts (Hosts).
//
// Both are safe for concurrent use. A lookup of an account may wait for the name service, so callers hold no lock.
package access
