// Package clusterfile reads cluster.yaml, compares it with a cluster, and applies the difference.
//
// Invariants:
//
//   - A section that the file does not have is left alone.
//   - An entry that the file has is replaced as a whole. Entries are partitions, node pools, licenses, switches, QOS, accounts,
//     members of accounts, users and single settings.
//   - An entry that the file omits from a section is kept, unless pruning is asked for.
//   - Applying a file twice, or applying what Format prints, changes nothing.
//
// It is called by "muster apply", "muster init" and "muster import". The controllers alone decide whether a change is valid.
package clusterfile
