package doctor

import (
	"io/fs"
	"os"
	"syscall"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
)

// checkSocketAccess checks that users can connect to the agent's socket, without which none of their commands works.
func checkSocketAccess(c *check, agent hostctl.Config) {
	if dir := hostctl.FindClosedDir(agent); dir != "" {
		reportClosed(c, dir, 0o010, "chmod o+x "+dir)
		return
	}
	socket := agent.SocketFile()
	if info, err := os.Stat(socket); err == nil && info.Mode()&0o002 == 0 {
		reportClosed(c, socket, 0o020, "chmod a+w "+socket)
	}
}

// reportClosed only warns if some user still has access, as may be intended: the owner of an installation without root, or the
// members of a group that has groupAccess.
func reportClosed(c *check, path string, groupAccess fs.FileMode, command string) {
	if info, err := os.Stat(path); err == nil {
		owner := info.Sys().(*syscall.Stat_t)
		isOpenToGroup := owner.Gid != 0 && info.Mode()&groupAccess != 0
		if owner.Uid == 0 && !isOpenToGroup {
			c.fail("only root can reach the agent's socket through "+path+", so no command works for users", "run `"+command+"`")
			return
		}
	}
	c.warn("other users cannot reach the agent's socket through "+path, "run `"+command+"`")
}
