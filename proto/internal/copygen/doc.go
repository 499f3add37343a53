// Copygen writes fsm/state/copy.go, the shallow copies of stored records, from the Go types of their messages.
//
// Usage: copygen FILE
//
// `make generate` runs it after buf. A copy has every exported field of its message, and no unknown fields. Copygen imports nothing
// of fsm, so it also runs while the old file does not compile.
package main
