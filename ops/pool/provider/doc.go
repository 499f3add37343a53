// Package provider is the interface between a node pool and whatever creates its machines: a site's programs,
// Kubernetes, or the processes of `muster dev`.
//
// Only the leader's loop in package pool calls a provider. One Provider serves one pool of one cluster. It keeps nothing
// that must survive a change of leader, does not retry, and returns when its context ends. Calls may be concurrent.
//
// It is not meant for other programs.
package provider
