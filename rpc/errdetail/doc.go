// Package errdetail reads the ErrorDetail that Muster's errors carry.
//
// Package rpc makes those errors. This one links neither HTTP nor TLS, for programs that must start quickly.
//
// It is not meant for other programs.
package errdetail
