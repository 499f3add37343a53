package hostlayout

import "testing"

func TestRootVariableMovesAHostsFiles(t *testing.T) {
	for root, want := range map[string]string{"": "/run/muster/agent.sock", "/": "/run/muster/agent.sock", "/a/b/": "/a/b/run/muster/agent.sock"} {
		t.Setenv(RootVariable, root)
		layout := FromEnvironment()
		if got := layout.AgentSocket(); got != want {
			t.Errorf("root %q: the socket is %s, want %s", root, got, want)
		}
		if got, want := layout.SystemWide(), len(root) <= 1; got != want {
			t.Errorf("root %q: SystemWide is %v, want %v", root, got, want)
		}
	}
}
