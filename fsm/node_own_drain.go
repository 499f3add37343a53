package fsm

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Health checks and epilogs drain their node with scontrol, as root. On a host that is not trusted root is no operator, but it could
// keep work off the node anyway. So it may drain that node and end that drain, and nothing else.

const siteScriptCause = apiv1.DrainCause_DRAIN_CAUSE_SITE_SCRIPT

// isBySiteScript reports whether root on an untrusted host drains or resumes that host alone.
func isBySiteScript(v *View, cmd *logv1.Command) bool {
	p, r := cmd.Principal, cmd.GetUpdateNodes().GetRequest()
	isUntrustedRoot := isByUser(cmd) && p.Uid == 0 && access.IsFromUntrustedHost(v, p)
	isOwnNode := slices.Equal(r.GetNames(), []string{p.GetVouchedBy()})
	drainsOrResumes := (r.GetDrain() || r.GetResume()) && r.EndWorkAfterS == 0
	return v.Level() >= level.OwnDrains && isUntrustedRoot && isOwnNode && drainsOrResumes
}

func checkNodeUpdateHost(v *View, cmd *logv1.Command) *apiv1.ErrorDetail {
	if isBySiteScript(v, cmd) {
		return nil
	}
	return access.CheckOperatorHost(v, cmd.Principal)
}

// drainBySiteScript leaves a drain that waits for an operator as it is. If it became the script's, the script could end it.
func (m *Machine) drainBySiteScript(n *apiv1.Node, reason string) {
	if hasLastingDrain(n) && n.DrainCause != siteScriptCause {
		return
	}
	m.changeNode(m.drain(n, reason), func(n *apiv1.Node) { n.DrainCause = siteScriptCause })
}

// resumeBySiteScript ends the script's own drain. Unlike an operator's resume it waives no condition and forgets no failure.
func (m *Machine) resumeBySiteScript(n *apiv1.Node) *apiv1.ErrorDetail {
	switch {
	case n.DrainCause == siteScriptCause:
		// The drain passes to the node's conditions, and ends unless one of them calls for it.
		m.judge(m.changeNode(n, func(n *apiv1.Node) { n.DrainCause, n.DrainedByHealth, n.ReasonBy = noDrainCause, true, "muster" }))
	case n.Drain:
		return txn.Refuse("PERMISSION_DENIED", "node "+n.Spec.Name, "node %s was drained by %s (%s), and may end only a drain that it set itself; "+
			"run `muster nodes resume %s` on a trusted host", n.Spec.Name, n.ReasonBy, n.Reason, n.Spec.Name)
	}
	return nil
}
