package doctor

import (
	"context"
	"os/exec"
	"strings"
	"time"
)

// logindTimeout replaces D-Bus's 25 s: the doctor is run when something does not answer.
const logindTimeout = 5 * time.Second

const keepIPCRemedy = "run `mkdir -p /etc/systemd/logind.conf.d && " +
	`printf '[Login]\nRemoveIPC=no\n' >/etc/systemd/logind.conf.d/muster.conf` + " && systemctl restart systemd-logind`"

// checkRemoveIPC asks the running logind, because its files may have changed since it started, and its default depends on the
// distribution. Jobs belong to no login session, so logind takes their user for gone when an SSH session ends.
func checkRemoveIPC(ctx context.Context, c *check, busctl string) string {
	ctx, cancel := context.WithTimeout(ctx, logindTimeout)
	defer cancel()
	output, err := exec.CommandContext(ctx, busctl, "get-property",
		"org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager", "RemoveIPC").Output()
	switch {
	case err != nil:
		c.skip("cannot ask systemd-logind for RemoveIPC: "+err.Error(), "if users log in to this node, "+keepIPCRemedy)
	case strings.TrimSpace(string(output)) != "b false":
		c.warn("systemd-logind has RemoveIPC=yes: a user who logs out of this node deletes the shared memory of their jobs", keepIPCRemedy)
	}
	return "a logout leaves the shared memory of jobs alone"
}
