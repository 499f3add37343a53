// Package bounds has the limits on names, texts, paths and node descriptions that several kinds of command share, and checks values
// against them.
//
// Changing a limit changes what Apply decides, and needs a feature level. fsm and the packages below fsm/internal call it. It never reads
// the state.
package bounds
