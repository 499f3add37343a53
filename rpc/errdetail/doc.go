// Package errdetail reads the ErrorDetail that Muster's errors carry.
//
// Package rpc offers the same functions. This one links neither HTTP nor TLS, for programs that must start quickly.
//
// It is not meant for other programs.
package errdetail
