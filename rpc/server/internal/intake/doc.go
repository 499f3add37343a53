// Package intake checks requests and turns them into commands: bounds, unknown fields, control characters and request ids.
//
// Invariant: a request that passes Accept or CheckKnown has no field or enum value that this controller does not know. Such a
// value in the log would stop every controller that applies it.
//
// The handlers of rpc/server and its parts call it. It never reads the state and checks no rights.
package intake
