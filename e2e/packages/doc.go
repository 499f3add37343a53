// Package packages tests the ways to install Muster by following docs/operator/packages.md. It has no code of its own.
//
// The tests under a real systemd boot a QEMU guest, and run only in `make test-systemd`.
package packages
