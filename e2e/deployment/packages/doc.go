// Package packages tests the ways to install Muster by following docs/operator/install.md. It has no code of its own.
//
// Package guests installs the deb under a real systemd.
package packages
