// Package usage tests `muster usage` against a real cluster, before and after its jobs are archived. It has no code outside its
// tests.
package usage
