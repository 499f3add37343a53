// Package errdetail reads the ErrorDetail that Muster's errors carry.
//
// Package rpc offers the same functions. This one links neither HTTP nor TLS, for programs that must start quickly.
package errdetail
