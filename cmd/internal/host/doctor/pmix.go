package doctor

import (
	"context"
	"os/exec"
	"strings"
	"time"
)

// pmixTimeout allows for a library on a slow network file system.
const pmixTimeout = 10 * time.Second

// checkPMIx reports whether Open MPI can run under srun. A missing library is no fault: many sites do not use Open MPI.
func checkPMIx(ctx context.Context, c *check, program string) string {
	ctx, cancel := context.WithTimeout(ctx, pmixTimeout)
	defer cancel()
	process := exec.CommandContext(ctx, program, "--check")
	process.WaitDelay = time.Second
	output, err := process.CombinedOutput()
	answer := strings.TrimPrefix(strings.TrimSpace(string(output)), "muster-pmix: ")
	switch {
	case err == nil:
		return answer
	case answer != "":
		return "Open MPI cannot run under srun: " + answer
	default:
		c.warn("the PMIx server cannot run: "+err.Error(), "install muster-pmix beside muster-supervisor")
		return ""
	}
}
