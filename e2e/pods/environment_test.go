package pods

import (
	"strings"
	"testing"
)

func TestAPodPassesOnWhatItsJobsNeed(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "cluster_name: lab\n", "c0")
	r.startControllers()
	c0 := r.controllers[0]
	node := r.newNodePod("n1", r.createNodeToken())
	node.start()
	r.awaitReady(node)

	t.Log("The node says that it could not raise the limit on locked memory.")
	if shown := c0.Must("muster nodes show n1"); !strings.Contains(shown, "can lock only 64 KiB") || !strings.Contains(shown, "SYS_RESOURCE") {
		t.Errorf("the node does not name the limit and its remedy:\n%s", shown)
	}
}
