// Package oidcclient makes the HTTP client with which a controller calls the cluster's OIDC issuer, for its keys and for the
// console's sign-ins.
//
// Its exported names are kept only for compatibility; it is not meant for other programs.
package oidcclient
