// Package budget bounds the bytes of the requests that one server reads, decodes and holds at a time, for each user and in total.
//
// A transport puts a Claim into each call's context. The guard binds it to the caller, and releases it when the call ends. The
// request's body and the codecs charge it before they allocate. A claim that is never bound, such as a node's, charges nothing.
//
// Invariants:
//   - Nothing waits: a request that does not fit is refused. A waiting HTTP/2 stream would fill its connection's window, and stall
//     the requests that it waits for.
//   - A small request takes no lock and is never refused.
//   - Every request fits if it is alone, however slowly it is sent.
//   - A refused request frees its bytes in the same step, so requests that grow together cannot all be refused.
//   - No request keeps another user's out for longer than othersPatience.
package budget
