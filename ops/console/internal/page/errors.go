package page

import (
	"connectrpc.com/connect/v2"
)

// NotFound is the error for a URL that names nothing.
func NotFound(message string) error { return connect.NewError(connect.CodeNotFound, message) }

// BadRequest is the error for a malformed URL or form.
func BadRequest(message string) error { return connect.NewError(connect.CodeInvalidArgument, message) }

// IsDenied reports whether the API refused a call because of the viewer's rights.
func IsDenied(err error) bool { return hasCode(err, connect.CodePermissionDenied) }

// IsNotFound reports whether the API does not know what a call named.
func IsNotFound(err error) bool { return hasCode(err, connect.CodeNotFound) }

// IsInvalid reports whether the API refused the arguments of a call.
func IsInvalid(err error) bool { return hasCode(err, connect.CodeInvalidArgument) }

func hasCode(err error, code connect.Code) bool { return err != nil && connect.CodeOf(err) == code }
