// Package hosts has the commands for the identities of the cluster's hosts: hosts, join-token and certs.
//
// It is called by cmd/muster, and by packages install and backups to print join commands. It changes no file of this host.
package hosts
