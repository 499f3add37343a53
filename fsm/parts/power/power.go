package power

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/parts/nodes"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A pool node goes DOWN -request-> STARTING -join-> UP -release-> STOPPING -finish-> DOWN. fail and release also lead from STARTING to
// STOPPING. issue and accept enclose each call of the provider, so that a new leader knows which calls may have been made.

const (
	causeJob           = apiv1.PowerCause_POWER_CAUSE_JOB
	causeReservation   = apiv1.PowerCause_POWER_CAUSE_RESERVATION
	causeMinimum       = apiv1.PowerCause_POWER_CAUSE_MINIMUM
	causeIdle          = apiv1.PowerCause_POWER_CAUSE_IDLE
	causeRequestFailed = apiv1.PowerCause_POWER_CAUSE_REQUEST_FAILED
	causeReplacement   = apiv1.PowerCause_POWER_CAUSE_REPLACEMENT
	causeEvicted       = apiv1.PowerCause_POWER_CAUSE_EVICTED
)

// Change applies one step of the change of nodes' power states.
func (m *Manager) Change(c *logv1.ChangePower) *logv1.Result {
	if refusal := checkPowerNodes(c); refusal != nil {
		return txn.Refused(refusal)
	}
	switch step := c.Step.(type) {
	case *logv1.ChangePower_Request:
		return &logv1.Result{Refusal: m.requestPower(c.Nodes, step.Request)}
	case *logv1.ChangePower_Issue:
		return &logv1.Result{Refusal: m.issuePower(c.Nodes, step.Issue)}
	case *logv1.ChangePower_Release:
		return m.releasePower(c.Nodes, step.Release)
	case *logv1.ChangePower_Accept:
		m.acceptPower(c.Nodes, step.Accept)
	case *logv1.ChangePower_Fail:
		m.failPower(m.nodesOfRequests(c.Nodes, step.Fail.Requests, pools.Starting), step.Fail)
	case *logv1.ChangePower_Finish:
		m.finishPower(c.Nodes, step.Finish)
	case *logv1.ChangePower_Locate:
		return &logv1.Result{Refusal: m.locatePods(c.Nodes, step.Locate.Locations)}
	case *logv1.ChangePower_ResumeMachines:
		return m.resumeMachines(step.ResumeMachines.Names)
	case *logv1.ChangePower_Limit:
		m.limitPool(step.Limit)
	default:
		return txn.Refused(txn.Refuse("CHANGE_MISSING", "step", "the request does not say what to do with the nodes"))
	}
	return &logv1.Result{}
}

// checkPowerNodes checks that a command names each node once, and has a request number for each if its step takes them.
func checkPowerNodes(c *logv1.ChangePower) *apiv1.ErrorDetail {
	if c.GetResumeMachines() != nil || c.GetLimit() != nil {
		return nil
	}
	distinct := slices.Compact(slices.Sorted(slices.Values(c.Nodes)))
	if len(c.Nodes) == 0 || len(distinct) != len(c.Nodes) {
		return txn.Refuse("COMMAND_MALFORMED", "nodes", "a change of power names at least one node, and each node once")
	}
	requests := len(c.GetIssue().GetRequests()) + len(c.GetAccept().GetRequests()) + len(c.GetFail().GetRequests()) + len(c.GetFinish().GetRequests())
	takesRequests := c.Step != nil && c.GetRequest() == nil && c.GetRelease() == nil && c.GetLocate() == nil
	if takesRequests && requests != len(c.Nodes) {
		return txn.Refuse("COMMAND_MALFORMED", "requests", "the command has %d nodes and %d request numbers", len(c.Nodes), requests)
	}
	return nil
}

// poolNode returns a node that belongs to a pool.
func (m *Manager) poolNode(number uint32) (*apiv1.Node, *apiv1.ErrorDetail) {
	n := m.State.RegisteredNode(number)
	switch {
	case n == nil:
		return nil, txn.Refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", number), "there is no node with the number %d", number)
	case n.Power == nil:
		return nil, txn.Refuse("NODE_NOT_IN_POOL", records.NodeSubject(n), "node %s belongs to no pool; `muster pools` lists the nodes that do", n.Spec.Name)
	}
	return n, nil
}

// nodesOfRequests returns the nodes that are still in a state for the given requests.
func (m *Manager) nodesOfRequests(numbers []uint32, requests []uint64, power apiv1.PowerState) []*apiv1.Node {
	var nodes []*apiv1.Node
	for i, number := range numbers {
		n := m.State.Node(number)
		if n.GetPower() != nil && n.Power.State == power && n.Power.Request == requests[i] {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// openPools opens each pool once for a command, which keeps the counts in step with its changes.
type openPools struct {
	v    *state.View
	open []*pools.Pool
}

func (o *openPools) of(n *apiv1.Node) *pools.Pool {
	for _, p := range o.open {
		if p.Config.Name == n.Power.Pool {
			return p
		}
	}
	p := pools.Named(o.v, n.Power.Pool)
	o.open = append(o.open, p)
	return p
}

// enterPowerState gives a copy of a node a new power state, and forgets what belonged to the old one.
func (m *Manager) enterPowerState(n *apiv1.Node, power apiv1.PowerState, cause apiv1.PowerCause) {
	old := n.Power
	identity.DropPoolToken(m.Tx, old)
	if isDrainedForLostMachine(n) {
		nodes.Undrain(n)
	}
	n.Power = &apiv1.NodePower{
		Pool: old.Pool, State: power, Since: m.Now(), Request: old.Request, Cause: cause, JobId: old.JobId, Undersized: old.Undersized,
	}
	if power != pools.Down {
		n.Power.Machine, n.Power.MachineTime = old.Machine, old.MachineTime
	}
}

func (m *Manager) changeNodePower(n *apiv1.Node, change func(*apiv1.NodePower)) *apiv1.Node {
	return m.ChangeNode(n, func(n *apiv1.Node) {
		n.Power = proto.CloneOf(n.Power)
		change(n.Power)
	})
}

func (m *Manager) changePoolStatus(name string, change func(*apiv1.PoolStatus)) {
	status := proto.CloneOf(pools.Status(m.View(), name))
	change(status)
	m.State.PutEntry(&logv1.Entry{Key: state.EntryPool.Key(name), Revision: m.Revision, Item: &logv1.Entry_PoolStatus{PoolStatus: status}})
}

// requestPower starts all of some nodes under one request number, or none.
func (m *Manager) requestPower(numbers []uint32, r *logv1.RequestPower) *apiv1.ErrorDetail {
	if !slices.Contains([]apiv1.PowerCause{causeJob, causeReservation, causeMinimum, records.CauseOperator, causeReplacement}, r.Cause) {
		return txn.Refuse("COMMAND_MALFORMED", "cause", "%s is no cause for requesting nodes", r.Cause)
	}
	if records.OpenRestore(m.View()) != nil {
		return txn.Refuse("RESTORE_OPEN", "cluster", "no node is requested before every node has reported after the restore or is fenced")
	}
	opened := &openPools{v: m.View()}
	var nodes []*apiv1.Node
	for _, number := range numbers {
		n, refusal := m.poolNode(number)
		if refusal != nil {
			return refusal
		}
		isRequested := n.Power.State == pools.Starting || n.Power.State == pools.Up
		if isRequested && r.Cause == records.CauseOperator {
			continue
		}
		pool := opened.of(n)
		if refusal := checkPowerRequest(pool, n, r.Cause, m.State.StateTime()); refusal != nil {
			return refusal
		}
		pool.Counts.Add(pools.Starting, 1)
		nodes = append(nodes, n)
	}
	request := m.nextPowerRequest()
	for _, pool := range opened.open {
		m.changePoolStatus(pool.Config.Name, func(status *apiv1.PoolStatus) { status.LastRequest = request })
	}
	for _, n := range nodes {
		m.ChangeNode(n, func(n *apiv1.Node) {
			m.enterPowerState(n, pools.Starting, r.Cause)
			n.Power.Request, n.Power.JobId = request, r.JobId
		})
	}
	return nil
}

func checkPowerRequest(pool *pools.Pool, n *apiv1.Node, cause apiv1.PowerCause, now time.Time) *apiv1.ErrorDetail {
	name, config := n.Spec.Name, pool.Config
	switch {
	case n.Power.State != pools.Down:
		return txn.Refuse("NODE_POWER_STATE", records.NodeSubject(n), "node %s is %s; it can be requested once it is powered down", name, records.DescribePower(n))
	case len(n.Owners) > 0:
		return txn.Refuse("NODE_BUSY", records.NodeSubject(n), "%s may still run on the last machine of node %s; make sure that it is gone, "+
			"and run `muster nodes fenced %s`", nodes.NameOwnerJobs(n), name, name)
	case n.Drain && cause != records.CauseOperator:
		return txn.Refuse("NODE_DRAINED", records.NodeSubject(n), "node %s is drained: %s", name, n.Reason)
	case pool.IsBackingOff(now) && cause != records.CauseOperator:
		return txn.Refuse("POOL_BACKING_OFF", txn.PoolSubject(config.Name), "pool %s requests no nodes before %s, because a request failed: %s",
			config.Name, pool.Status.RetryTime.AsTime().Format(time.RFC3339), pool.Status.FailureMessage)
	case pool.Headroom() == 0:
		return txn.Refuse("POOL_FULL", txn.PoolSubject(config.Name), "pool %s would have more than its maximum of %d machines; request fewer, "+
			"wait for a release, or raise max_nodes", config.Name, config.MaxNodes)
	}
	return nil
}

// nextPowerRequest returns a request number. It follows the state's time in milliseconds, because a counter would repeat numbers
// after a restore from a backup, and with them the names and tokens of machines that exist.
func (m *Manager) nextPowerRequest() uint64 {
	request := uint64(max(1, m.State.StateTime().UnixMilli()))
	for entry := range m.State.Entries(state.EntryPool) {
		request = max(request, entry.GetPoolStatus().GetLastRequest()+1)
	}
	return request
}

// issuePower records that the provider is about to be called, for all of some nodes or none.
func (m *Manager) issuePower(numbers []uint32, issue *logv1.IssuePower) *apiv1.ErrorDetail {
	if issue.State != pools.Starting && issue.State != pools.Stopping {
		return txn.Refuse("COMMAND_MALFORMED", "state", "a provider is called only for nodes that start or stop")
	}
	nodes := m.nodesOfRequests(numbers, issue.Requests, issue.State)
	if len(nodes) != len(numbers) {
		return txn.Refuse("NODE_POWER_STATE", "nodes", "%d of the nodes have moved on to another state or request", len(numbers)-len(nodes))
	}
	if issue.State == pools.Starting {
		if refusal := identity.CheckPoolTokenHashes(m.View(), nodes, issue.TokenSha256); refusal != nil {
			return refusal
		}
	}
	for i, n := range nodes {
		tokenID := ""
		if issue.State == pools.Starting {
			tokenID = identity.IssuePoolToken(m.Tx, n, [sha256.Size]byte(issue.TokenSha256[i]))
		}
		m.changeNodePower(n, func(power *apiv1.NodePower) { power.IssueTime, power.JoinTokenId = m.Now(), tokenID })
	}
	return nil
}

// acceptPower records the first acceptance of an issued call, from which the timeouts count.
func (m *Manager) acceptPower(numbers []uint32, accept *logv1.AcceptPower) {
	for _, n := range m.nodesOfRequests(numbers, accept.Requests, accept.State) {
		if n.Power.IssueTime != nil && n.Power.AcceptTime == nil {
			m.changeNodePower(n, func(power *apiv1.NodePower) { power.AcceptTime = m.Now() })
		}
	}
}

// failPower gives up starting nodes. A job cannot use a part of its gang, so the rest of a job's request is released too.
func (m *Manager) failPower(nodes []*apiv1.Node, fail *logv1.FailPower) {
	gangs := map[uint64]bool{}
	for _, n := range nodes {
		if n.Power.Cause == causeJob {
			gangs[n.Power.Request] = true
		}
		if !fail.Unconfirmed {
			m.beginBackOff(n.Power.Pool, fail.Message)
		}
		m.changeNodePower(m.stopNode(n, causeRequestFailed), func(power *apiv1.NodePower) { power.BootFailed = true })
	}
	if len(gangs) == 0 {
		return
	}
	for _, pool := range pools.All(m.View()) {
		for _, n := range slices.Collect(pool.Nodes()) {
			if gangs[n.Power.Request] && pool.ReleaseObstacle(n, causeRequestFailed, m.Reservations.Book(m.View()), m.State.StateTime()) == pools.NoObstacle {
				m.stopNodeOf(pool, n, causeRequestFailed)
			}
		}
	}
}

// beginBackOff notes a failed request. Failures during a back-off are of requests made before it, and do not lengthen it.
func (m *Manager) beginBackOff(pool, message string) {
	now := m.State.StateTime()
	if pools.IsBackingOff(pools.Status(m.View(), pool), now) {
		return
	}
	m.changePoolStatus(pool, func(status *apiv1.PoolStatus) {
		status.Failures++
		status.RetryTime = timestamppb.New(now.Add(pools.BackOff(status.Failures)))
		status.FailureMessage = notify.ShortenText(cmp.Or(message, "the nodes did not come up"))
	})
}

func (m *Manager) endBackOff(pool string) {
	if pools.Status(m.View(), pool).Failures > 0 {
		m.changePoolStatus(pool, func(status *apiv1.PoolStatus) { status.Failures, status.RetryTime, status.FailureMessage = 0, nil, "" })
	}
}
