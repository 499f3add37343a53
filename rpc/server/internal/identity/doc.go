// Package identity manages what callers prove themselves with: service tokens, console logins, OIDC tokens, join tokens, hosts'
// certificates, and the CA with its rotation.
//
// Invariants:
//   - No secret reaches the log: only hashes of tokens, and certificates without their keys.
//   - A certificate that a lagging state takes for revoked is refused only if no later state can accept it, or the newest state agrees.
//   - A console login is accepted only on the InProcess transport.
//
// rpc/server registers it and gives it to rpc.Guard. It never decides which procedure a caller may use: package rpc does.
package identity
