// Package identity tests callers from outside a real local cluster: service tokens and their revocation, `muster login` on a host
// without an agent, and OIDC with an issuer on loopback. The matrix of procedures and roles is in e2e/interfaces/api.
package identity
