// Package autoresume takes jobs through the failures of real clusters with real processes: crashes that a check explains, nodes that keep
// failing, bad checkpoints, correlated deaths and failing replica groups. Each must go on without a person, or say that it needs one.
package autoresume
