// Package planted keeps planted bugs out of the shipped programs.
//
// fsm.Faults, replica.Faults, control.Faults and server.Faults are switches with which tests break a guarantee on purpose,
// to prove that the test of that guarantee fails. Every switch is read through Active. Under the build tag "release", which
// `make build` sets, Active is constant false and the compiler removes the planted code.
//
// The set of switches is frozen. To check a new test, plant the bug in a copy of the source file and run the test with
// `go test -overlay`. Tests in e2e/house enforce the frozen set and inspect the built programs.
//
// Its exported names are kept only for compatibility; it is not meant for other programs.
package planted
