// Package registry reads manifests and blobs of one repository from an OCI registry, with go-containerregistry.
//
// Invariants: whatever is fetched by digest is verified. No request goes out without TLS, except to a loopback address or a host that
// the site lists. No error repeats a response's body or a URL, either of which can contain a credential.
package registry
