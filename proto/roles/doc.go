// Package roles spells roles as people write them: "read-only", "user", "coordinator", "operator" and "admin".
//
// The state machine, the servers and the commands share it. It decides nothing.
//
// Its exported names are kept only for compatibility; it is not meant for other programs.
package roles
