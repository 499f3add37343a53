// Retest runs a go test command for CI, records the skipped tests, and repeats the tests that were only late.
//
// A failure is never repeated. In the first run, waketest.MissedBound logs a mark instead of failing its test. If that
// run succeeds, each marked test must then pass twice by itself, and this time a missed bound is a failure.
//
// The tests run with -v, because only that shows skips and marks, also in cached results and from tests that execute
// themselves again in a namespace. Retest prints the packages' results and the output of the failed tests.
package main
