// Package hostrun is `muster host run`: it founds or joins a cluster as needed and runs one host's daemons in the foreground,
// as the main process of a container. Package hostsetup does the same for a machine that an operator sets up once.
//
// Invariants:
//   - Only the first controller may found a cluster, and only after every other controller has answered that it has none.
//   - The keys of controllers and login hosts are derived from a seed and the host's name. A host that lost its files is
//     therefore the same host to the cluster's registry, and needs no operator. An empty controller whose key is revoked
//     registers again with a spare one; it has the CA's key, so a revocation could not keep it out.
//   - The cluster file is applied when its content changes, not when a controller restarts. Any controller applies it, each
//     version once, and none that arrived before the version in force.
//   - Liveness does not depend on other hosts.
//   - No key, seed or token is logged or passed as an argument.
package hostrun
