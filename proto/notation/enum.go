package notation

import (
	"fmt"
	"strings"
)

// Enum is a generated protobuf enum. Its zero value's name is the prefix of all names, and then UNSPECIFIED.
type Enum interface {
	~int32
	fmt.Stringer
}

// EnumName returns the name of a value without that prefix, as "NODE_FAIL".
func EnumName[E Enum](value E) string {
	return strings.TrimPrefix(value.String(), strings.TrimSuffix(E(0).String(), "UNSPECIFIED"))
}

// EnumWord is EnumName in lower case.
func EnumWord[E Enum](value E) string { return strings.ToLower(EnumName(value)) }
