// Package fspath has the small operations on paths that package os lacks.
//
// It is not meant for other programs.
package fspath
