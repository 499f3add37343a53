// Package blobs fetches batch scripts, environments and job outputs from the controllers by their SHA-256 hash, and caches them.
//
// Invariants:
//   - Data is returned or cached only if it has the requested hash.
//   - The cache is bounded by count and by bytes, and evicts the least recently used blob first.
//
// Package node calls it while it prepares a step. All methods are safe for concurrent use.
package blobs
