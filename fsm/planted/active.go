//go:build !release

package planted

// Active reports whether the bug behind a switch takes effect. It is never inlined, so that the symbol table shows whether
// a program was built with the switches.
//
//go:noinline
func Active(switchedOn bool) bool { return switchedOn }
