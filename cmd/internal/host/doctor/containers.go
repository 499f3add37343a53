package doctor

import (
	"context"
	"os/exec"
	"strings"
)

// checkContainers asks the agent's program, which knows the options of its configuration file. A site need not run containers, so a
// node without them gets no warning.
func checkContainers(ctx context.Context, c *check, agent, configuration string) string {
	output, err := exec.CommandContext(ctx, agent, "containers", "--config", configuration).Output()
	if err != nil {
		c.skip("muster-agent cannot tell whether this node runs containers: "+err.Error(), "run `muster-agent containers --config "+configuration+"`")
		return ""
	}
	return strings.TrimSpace(string(output))
}
