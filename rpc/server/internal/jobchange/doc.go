// Package jobchange submits, changes and cancels jobs, creates steps, and stores their blobs. It runs the site's submit hook, and
// puts archived jobs back into the state when a request needs them.
//
// Invariants:
//   - An update passes the checks of a submission that Apply cannot repeat: the submit hook and the planner's verdict.
//   - Every command fits into a log entry. A request that needs several is divided in the same way when it is repeated.
//
// rpc/server registers it. It never changes the state itself: Apply decides.
package jobchange
