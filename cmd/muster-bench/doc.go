// muster-bench runs the benchmarks. `muster bench` has the help and the flags, and replaces itself with this program.
//
// The benchmarks simulate agents and schedule in their own process. As a separate program, they keep that code out of muster.
package main
