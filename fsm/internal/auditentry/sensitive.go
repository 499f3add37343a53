package auditentry

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// sensitiveWords keep a string out of the log if one of them is a word of the field's name.
var sensitiveWords = []string{
	"secret", "password", "passphrase", "private", "hash", "sha256", "key", "pem", "url", "header", "headers", "script", "environment", "args",
}

// isSensitive reports whether a field's value must be left out. Maps are too, because they have no order.
func isSensitive(field protoreflect.FieldDescriptor) bool {
	if field.Kind() == protoreflect.BytesKind || field.IsMap() {
		return true
	}
	if field.Kind() != protoreflect.StringKind {
		return false
	}
	if field.Parent().FullName() == "muster.api.v1.Probe" {
		return true
	}
	return slices.ContainsFunc(strings.Split(string(field.Name()), "_"), func(word string) bool { return slices.Contains(sensitiveWords, word) })
}

// withoutCredentials takes the user information and the query out of a URL. Other text is returned as it is.
func withoutCredentials(text string) string {
	scheme, rest, isURL := strings.Cut(text, "://")
	if !isURL || strings.Contains(scheme, " ") {
		return text
	}
	rest = rest[strings.LastIndexByte(rest, '@')+1:]
	rest, _, _ = strings.Cut(rest, "?")
	return scheme + "://" + rest
}
