// Package pools tests node pools on real clusters: with the local provider of `muster dev`, and with a site's programs
// whose machines run `muster join` on loopback addresses. It has no code outside its tests.
package pools
