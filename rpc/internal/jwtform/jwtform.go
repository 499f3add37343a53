package jwtform

import (
	"encoding/base64"
	"strings"

	"github.com/muster-hpc/muster/rpc/tokentext"
)

// Unwrap returns the service token in a JWT of `scontrol token`, and any other text unchanged.
func Unwrap(text string) string {
	if !tokentext.IsJWT(text) {
		return text
	}
	token, err := base64.RawURLEncoding.DecodeString(text[strings.LastIndexByte(text, '.')+1:])
	if err != nil || !tokentext.IsServiceToken(string(token)) {
		return text
	}
	return string(token)
}
