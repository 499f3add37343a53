// Package roles spells roles as people write them: "read-only", "user", "coordinator", "operator" and "admin".
//
// The state machine, the servers and the commands share it. It decides nothing.
//
// It is not meant for other programs.
package roles
