// Package certs tests the renewal of certificates and the rotation of the CA with real processes.
package certs
