package jobreport

import (
	"fmt"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var errorMeanings = map[apiv1.ErrorKind]string{
	apiv1.ErrorKind_ERROR_KIND_NODE:    "it points to the hardware",
	apiv1.ErrorKind_ERROR_KIND_SERVICE: "it points to storage or a service",
	apiv1.ErrorKind_ERROR_KIND_TIMEOUT: "this rank only waited for another",
	apiv1.ErrorKind_ERROR_KIND_PEER:    "this rank only lost another",
}

// ErrorOrigin says where a program's first error was written and what it points to; empty if neither is known.
func ErrorOrigin(e *apiv1.ProgramError) string {
	var parts []string
	if len(e.GetNodes()) > 0 {
		parts = append(parts, "on "+e.Nodes[0])
		if e.NodeCount > 1 {
			parts[0] += fmt.Sprintf(", the first of %d nodes with such an error", e.NodeCount)
		}
	}
	if e.GetLocation() != "" {
		parts = append(parts, "at "+e.Location)
	}
	if meaning := errorMeanings[e.GetKind()]; meaning != "" {
		parts = append(parts, meaning)
	}
	return strings.Join(parts, "; ")
}
