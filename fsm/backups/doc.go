// Package backups owns the catalogue entry with the backups' key, schedule and outcomes.
//
// Invariant: no refusal quotes a value that may be a secret. fsm calls Change, and servers call the checks before they propose. It never
// reads or writes a backup.
package backups
