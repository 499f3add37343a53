package systemd

import (
	"log/slog"

	"github.com/coreos/go-systemd/v22/daemon"
)

// NotifyReady tells systemd that the daemon has started. It removes NOTIFY_SOCKET from the environment, so that no program
// started afterwards inherits it. Without systemd, and from the second call on, it does nothing.
func NotifyReady(log *slog.Logger) {
	const unsetEnvironment = true
	if _, err := daemon.SdNotify(unsetEnvironment, daemon.SdNotifyReady); err != nil {
		log.Warn("cannot notify systemd of readiness", "err", err)
	}
}
