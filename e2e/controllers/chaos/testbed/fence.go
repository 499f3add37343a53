package testbed

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// fenceProgram is the cluster's power_fence.
func (b *Testbed) fenceProgram() string { return filepath.Join(b.Dir, "power-off") }

// fenceNode switches off the node that a controller names. The node boots again unless a fault holds it.
func (b *Testbed) fenceNode(arguments []string) error {
	if len(arguments) != 1 || !slices.Contains(b.site.Nodes, arguments[0]) {
		return fmt.Errorf("the power fence was called for %q, which is no node", arguments)
	}
	host := b.Host(arguments[0])
	if host.isHeld(fence) {
		b.Logf("the power fence fails for %s", host.Name)
		return errRefused
	}
	end := b.Begin(history.Fault{Kind: "power-fence", Hosts: arguments, Detail: "called by a controller"})
	defer end()
	return host.PowerOff()
}

// BreakFence makes the power fence fail for the host, as if its BMC did not answer, until repair is called.
func (h *Host) BreakFence() (repair func()) { return h.Hold(fence) }
