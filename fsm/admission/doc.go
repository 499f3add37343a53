// Package admission decides whether a job or step may be submitted as it is specified: its form, its partitions, its account and QOS, and
// their limits.
//
// Invariant: the first refusal in the order of the checks is the answer, so reordering them needs a feature level.
//
// Apply calls it for submissions and updates, and servers call it first with any view. It never changes the state, only jobs that are not
// stored yet.
package admission
