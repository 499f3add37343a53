// Package systemd has Muster's systemd units. The packages and `make install` ship the files of this directory; Install writes
// them on a host that got its programs in another way.
//
// The package writes unit files and sends readiness notifications. It never runs systemctl.
//
// It is not meant for other programs.
package systemd
