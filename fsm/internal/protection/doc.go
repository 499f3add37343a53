// Package protection says what a job would survive, by what its attempts and its ledger show. It also measures the
// job's step rate.
//
// Invariants:
//   - Only attempts that ran the job's present script, arguments and variables are evidence, and the newest decides.
//   - Every no has a remedy. No text names a path or a loss, because other users may see it.
//
// The answers are never stored: reads derive them, and so does Apply before it warns. The package therefore uses no
// clock and no floating point, and changes no state.
package protection
