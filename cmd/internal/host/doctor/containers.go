package doctor

import (
	"context"
	"os/exec"
	"strings"
)

// checkContainers asks the agent's program, which knows the options of its configuration file. A site need not run containers, so a
// node gets a warning only if it has a runtime that ordinary users cannot use. The agent then names a remedy.
func checkContainers(ctx context.Context, c *check, agent, configuration string) string {
	output, err := exec.CommandContext(ctx, agent, "containers", "--config", configuration).Output()
	if err != nil {
		c.skip("muster-agent cannot tell whether this node runs containers: "+err.Error(), "run `muster-agent containers --config "+configuration+"`")
		return ""
	}
	verdict, remedy, isFault := strings.Cut(strings.TrimSpace(string(output)), "\nremedy: ")
	if isFault {
		c.warn(verdict, remedy)
	}
	return verdict
}
