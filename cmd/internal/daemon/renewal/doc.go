// Package renewal keeps a running daemon's tls directory current. Controllers, agents and lease keepers run it.
//
// The daemon reports its certificate and its trusted CAs to a controller in a long poll, and installs what the answer
// holds. The controller decides when a certificate is due and which CAs are trusted. The package also picks up files
// that a site replaces, and closes connections that were authenticated by a CA that is no longer trusted.
package renewal
