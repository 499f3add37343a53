// Package audit owns the audit records that wait in the state to be archived.
//
// Invariants: numbers only rise, and a dropped record leaves a gap; ordinary users' records never displace another record.
//
// fsm calls it after each audited command. It never decides which commands are audited (fsm/operations.go), or how a request is described
// (package auditentry).
package audit
