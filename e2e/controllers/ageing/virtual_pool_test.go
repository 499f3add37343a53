package ageing

import (
	"crypto/sha256"
	"fmt"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/pool/lifecycle"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// poolConfig names programs because a pool needs a provider. They are never run.
var poolConfig = &apiv1.NodePool{
	Name: "cloud", Nodes: "cloud[1-8]", Shape: &apiv1.NodeShape{Cpus: 16, MemoryMb: 64 << 10},
	MaxNodes: 8, IdleTimeS: 600, BootTimeoutS: 900, ReleaseTimeoutS: 120,
	Provider: &apiv1.NodePool_Programs{Programs: &apiv1.ProgramsProvider{Resume: "/bin/true", Suspend: "/bin/true"}},
}

func (w *world) followPower(number uint32) {
	n := w.nodes[number]
	if n == nil || n.power == nil {
		return
	}
	power := w.view.Node(number).Power
	if power.State != n.power.State {
		n.outcome = lifecycle.Outcome{}
	}
	n.power = power
}

// leadPool proposes the decisions of the provider loop, or else those about idle nodes. The provider accepts every call.
func (w *world) leadPool() {
	var changing []lifecycle.Node
	for record := range w.view.Nodes() {
		if power := record.Power; power != nil && (power.State == pools.Starting || power.State == pools.Stopping) {
			changing = append(changing, lifecycle.Node{Number: record.Number, Name: record.Spec.Name, Power: power, Outcome: w.nodes[record.Number].outcome})
		}
	}
	plan := lifecycle.Decide(lifecycle.Pool{Config: poolConfig, Nodes: changing, LeaderSince: epoch}, w.now())
	for _, change := range plan.Commands {
		w.changePower(change)
	}
	for _, call := range plan.Starts {
		var tokenHashes [][]byte
		for range call.Machines() {
			tokenHashes = append(tokenHashes, w.uniqueHash())
		}
		w.callProvider(call, tokenHashes, func(n *node) { w.after(tick, func() { w.enroll(n) }) })
	}
	for _, call := range plan.Stops {
		w.callProvider(call, nil, func(n *node) { n.isUp = false })
	}
	if len(w.proposed) > 0 {
		return
	}
	commands, _ := w.leader.TendPools(w.view, w.now())
	for _, command := range commands {
		w.propose(controller, command, nil)
	}
}

func (w *world) changePower(change *logv1.ChangePower) {
	w.propose(controller, &logv1.Command{DecidedInTerm: term, Op: &logv1.Command_ChangePower{ChangePower: change}}, nil)
}

func (w *world) callProvider(call lifecycle.Call, tokenHashes [][]byte, effect func(*node)) {
	w.changePower(call.IssueCommand(tokenHashes))
	for _, called := range call.Nodes {
		n := w.nodes[called.Number]
		n.outcome = lifecycle.Outcome{Time: w.now()}
		effect(n)
	}
}

// enroll joins a new machine with its own token and key.
func (w *world) enroll(n *node) {
	w.propose(controller, &logv1.Command{Op: &logv1.Command_RegisterHost{RegisterHost: &logv1.RegisterHost{Host: &apiv1.Host{
		Name: n.spec.Name, Role: apiv1.HostRole_HOST_ROLE_NODE, TokenId: n.power.JoinTokenId, AgentKey: fmt.Sprintf("%x", w.uniqueHash()),
	}}}}, nil)
	w.boot(n)
	w.events[eventBooted]++
}

func (w *world) uniqueHash() []byte {
	sum := sha256.Sum256([]byte(w.uniqueName("secret")))
	return sum[:]
}
