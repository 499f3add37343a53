// Package packages tests the ways to install Muster by following docs/operator/install.md. It has no code of its own.
//
// The tests under a real systemd boot a QEMU guest, and run only in `make test-systemd`. The guest is emulated and needs a
// free core: with much less, its daemons cannot keep a lease while a package is unpacked.
package packages
