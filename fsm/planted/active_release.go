//go:build release

package planted

// Active reports whether the bug behind a switch takes effect: never, in a release build.
func Active(bool) bool { return false }
