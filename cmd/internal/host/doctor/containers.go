package doctor

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"strings"

	"github.com/muster-hpc/muster/node/image/squashfs"
)

// checkContainers asks the agent's program, which knows the options of its configuration file. A site need not run containers, so a
// node gets a warning only if it has a runtime that ordinary users cannot use. The agent then names a remedy.
func checkContainers(ctx context.Context, c *check, agent, configuration string) string {
	args := []string{"containers"}
	if _, err := os.Stat(configuration); !errors.Is(err, fs.ErrNotExist) { // A node of `muster start` has no file.
		args = append(args, "--config", configuration)
	}
	output, err := exec.CommandContext(ctx, agent, args...).Output()
	if err != nil {
		c.skip("muster-agent cannot tell whether this node runs containers: "+err.Error(), "run `muster-agent "+strings.Join(args, " ")+"`")
		return ""
	}
	verdict, remedy, isFault := strings.Cut(strings.TrimSpace(string(output)), "\nremedy: ")
	if isFault {
		c.warn(verdict, remedy)
	}
	if squashfs.HasRisk() {
		c.warn(squashfs.Risk, squashfs.Remedy)
	}
	return verdict
}
