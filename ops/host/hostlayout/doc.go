// Package hostlayout names the files, ports and systemd units of a host on which Muster is installed.
//
// The installer, the daemons and the commands all take them from here. The package reads one environment variable and
// touches no file.
//
// It is not meant for other programs.
package hostlayout
