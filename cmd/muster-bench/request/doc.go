// Package request is what `muster bench` passes to muster-bench, as JSON in one argument.
//
// muster imports it, so it imports no benchmark. The two programs are installed together, so the format may change.
package request
