package hosts

import (
	"strings"
	"testing"
)

func TestTheDoctorPageFindsAStoppedAgent(t *testing.T) {
	t.Parallel()
	site := OnLoopback(t)
	controller, node := site.Host("c1"), site.Host("n1")
	controller.Init("--no-jobs")
	node.Must("muster join " + site.Token("node"))
	site.Eventually("the first backup is reported", func() bool {
		return strings.Contains(controller.Run("muster doctor").Stdout, "kept on the only controller")
	})
	controller.Must("muster doctor")
	site.RunPage("docs/operator/monitoring.md", "Run muster doctor")

	for daemon, host := range map[string]*Host{"controller": controller, "agent": node} {
		pid := host.Must("muster host status " + daemon + ` | grep -oP 'pid \K[0-9]+'`)
		host.Must("kill -STOP " + pid)
		status := host.Run("muster host status " + daemon)
		host.Must("kill -CONT " + pid)
		if status.Code == 0 || !strings.Contains(status.Stdout, "paused or hung") {
			t.Errorf("a paused %s: exit %d\n%s", daemon, status.Code, status.Stdout)
		}
	}
	node.Must("muster doctor host")
	node.Must("chmod 644 " + node.Layout.AgentDir() + "/tls/key.pem")
	if got := node.Run("muster doctor host --strict"); got.Code != 1 || !strings.Contains(got.Stdout, "chmod 600") {
		t.Errorf("a key that others can read: exit %d\n%s", got.Code, got.Stdout)
	}
	login := site.Host("login1")
	login.Must("muster join " + site.Token("login"))
	controller.Must("muster hosts remove login1")
	if got := login.Run("muster doctor"); got.Code != 1 || !strings.Contains(got.Stdout, "removed") {
		t.Errorf("on a removed host: exit %d\n%s", got.Code, got.Stdout)
	}
	controller.Kill()
	if got := node.Run("muster doctor"); got.Code != 1 || !strings.Contains(got.Stdout, "API port 7800 refuses connections") {
		t.Errorf("without a controller: exit %d\n%s", got.Code, got.Stdout)
	}
}
