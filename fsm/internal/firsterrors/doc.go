// Package firsterrors chooses a program's first error among those that its nodes report, and keeps what such errors say
// about nodes.
//
// Invariants:
//   - A step keeps one error of bounded size, however many nodes report one.
//   - Nothing depends on an error's text, and no message quotes it: the text is the user's data.
//   - An error names only nodes that have reported it about themselves.
//
// Packages fsm and diagnosis call it from level.FirstErrors on. It changes no state.
package firsterrors
