// Package oidcclient makes the HTTP client with which a controller calls the cluster's OIDC issuer, for its keys and for the
// console's sign-ins.
//
// It is not meant for other programs.
package oidcclient
