// Package errdetail reads the ErrorDetail that Muster's errors carry.
//
// Package rpc offers the same functions. This one links neither HTTP nor TLS, for programs that must start quickly.
//
// Its exported names are kept only for compatibility; it is not meant for other programs.
package errdetail
