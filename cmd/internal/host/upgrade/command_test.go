package upgrade

import (
	"context"
	"errors"
	"strings"
	"testing"
)

func TestAFailedCommandIsShownWithItsOutputAndNamesStayText(t *testing.T) {
	install := ShellInstaller(`echo "$MUSTER_UPGRADE_DAEMON|$MUSTER_UPGRADE_NAME|$MUSTER_UPGRADE_HOST|$MUSTER_UPGRADE_VERSION"; exit 7`)
	err := install(t.Context(), DaemonAgent, Member{Name: "$(echo n1)", Host: "h;1"}, "1.2")
	if err == nil || !strings.Contains(err.Error(), "exit status 7") || !strings.HasSuffix(err.Error(), "agent|$(echo n1)|h;1|1.2") {
		t.Errorf("got %v", err)
	}
}

func TestAnInterruptedCommandNamesTheCause(t *testing.T) {
	cause := errors.New("time is up")
	ctx, cancel := context.WithTimeoutCause(t.Context(), 0, cause)
	defer cancel()
	if err := ShellInstaller("sleep 1000")(ctx, DaemonAgent, Member{Name: "n1"}, "1.2"); !errors.Is(err, cause) {
		t.Errorf("got %v", err)
	}
}
