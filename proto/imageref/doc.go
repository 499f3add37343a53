// Package imageref parses the value of --container-image, in the syntax of Pyxis and enroot:
//
//	[docker://][USER@][REGISTRY#]IMAGE[:TAG][@sha256:DIGEST]
//	[docker://][USER@]REGISTRY/IMAGE[:TAG][@sha256:DIGEST]
//	/PATH or ./PATH
//
// It does no I/O and imports only the standard library, so that the commands can refuse a bad reference at submission.
//
// It is not meant for other programs.
package imageref
