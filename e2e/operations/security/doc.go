// Package security follows docs/operator/security.md on installed hosts, and runs jobs across trusted and untrusted ones. It has no
// code outside its tests.
package security
