// Package tokentext makes and recognises the text of service tokens.
//
// The creator of a token makes the text and sends only its SHA-256, so the text reaches no log. The text has 256 random bits, so
// an unsalted hash is safe to store. The prefix lets servers, and scanners for leaked secrets, tell it from other tokens.
//
// It is not meant for other programs.
package tokentext
