package notation

import (
	"slices"
	"strings"
)

// maxVariableBytes is Linux's MAX_ARG_STRLEN with pages of 4 KiB. It includes the name and the final NUL.
const maxVariableBytes = 128 << 10

// OmitLongLists removes the SLURM_ variables with which exec would fail, such as the node list of thousands of names that do not fold.
// It changes env.
func OmitLongLists(env []string) []string {
	return slices.DeleteFunc(env, func(pair string) bool { return len(pair) >= maxVariableBytes && strings.HasPrefix(pair, "SLURM_") })
}
