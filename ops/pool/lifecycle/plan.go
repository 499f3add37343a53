package lifecycle

import (
	"time"

	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Plan is what to do now. A caller may leave any part undone; Decide then returns that part again.
type Plan struct {
	// Commands are to be proposed.
	Commands []*logv1.ChangePower
	// Starts has one call for each request, and Stops one for each batch.
	Starts, Stops []Call
	// Strays are machines that belong to no node and are to be stopped.
	Strays []provider.Machine
	// Removals are Terminating machines for whose hosts nothing needs to wait.
	Removals []provider.Machine
	// Alarms are conditions that need an operator.
	Alarms []string
	// Wake is when to decide again even if nothing changes; zero means never.
	Wake time.Time
}

// Call is one call of the provider.
type Call struct {
	// Nodes all have the same power state.
	Nodes []Node
	// MustIssue is set if IssueCommand must be committed before the call.
	MustIssue bool
	// ReportFailure is set if the provider must be told, before the stop, that the machines did not come up.
	ReportFailure bool
}

// IssueCommand returns the command that precedes the call. A start needs the SHA-256 of each node's token secret.
func (c Call) IssueCommand(tokenHashes [][]byte) *logv1.ChangePower {
	numbers, requests := identify(c.Nodes)
	issue := &logv1.IssuePower{Requests: requests, State: c.Nodes[0].Power.GetState(), TokenSha256: tokenHashes}
	return &logv1.ChangePower{Nodes: numbers, Step: &logv1.ChangePower_Issue{Issue: issue}}
}

// Machines identifies the machines of the call.
func (c Call) Machines() []provider.Machine {
	machines := make([]provider.Machine, len(c.Nodes))
	for i, node := range c.Nodes {
		machines[i] = node.Machine()
	}
	return machines
}

func identify(nodes []Node) (numbers []uint32, requests []uint64) {
	for _, node := range nodes {
		numbers = append(numbers, node.Number)
		requests = append(requests, node.Power.GetRequest())
	}
	return numbers, requests
}

func (p *Plan) accept(nodes []Node, state apiv1.PowerState) {
	if len(nodes) == 0 {
		return
	}
	numbers, requests := identify(nodes)
	step := &logv1.ChangePower_Accept{Accept: &logv1.AcceptPower{Requests: requests, State: state}}
	p.Commands = append(p.Commands, &logv1.ChangePower{Nodes: numbers, Step: step})
}

func (p *Plan) fail(nodes []Node, message string, unconfirmed bool) {
	numbers, requests := identify(nodes)
	step := &logv1.ChangePower_Fail{Fail: &logv1.FailPower{Requests: requests, Message: shorten(message), Unconfirmed: unconfirmed}}
	p.Commands = append(p.Commands, &logv1.ChangePower{Nodes: numbers, Step: step})
}

func (p *Plan) evict(node Node) {
	step := &logv1.ChangePower_Release{Release: &logv1.ReleasePower{Cause: apiv1.PowerCause_POWER_CAUSE_EVICTED, WhenIdle: true}}
	p.Commands = append(p.Commands, &logv1.ChangePower{Nodes: []uint32{node.Number}, Step: step})
}

func (p *Plan) finish(nodes []Node, confirmed bool) {
	if len(nodes) == 0 {
		return
	}
	numbers, requests := identify(nodes)
	step := &logv1.ChangePower_Finish{Finish: &logv1.FinishPower{Requests: requests, Confirmed: confirmed}}
	p.Commands = append(p.Commands, &logv1.ChangePower{Nodes: numbers, Step: step})
}
