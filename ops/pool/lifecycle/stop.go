package lifecycle

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pool/provider"
	"github.com/muster-hpc/muster/proto/nodestatus"
)

const (
	// maxStopBatch bounds one call, so that its host list fits in an argument and its work in the call's timeout.
	maxStopBatch = 256
	// A failed stop is repeated after firstRetry, and then at doubling intervals. Machines cost money, so lastRetry is short.
	firstRetry = time.Second
	lastRetry  = time.Minute
	// After isolateAfter failures each machine gets its own call, so that one that cannot be stopped does not keep others.
	isolateAfter = 2
	// lingerAlarm is how long after the release timeout a machine may still be listed. A pod takes its grace period to end.
	lingerAlarm = 5 * time.Minute
)

// RetryDelay is the pause after the given number of consecutive failures.
func RetryDelay(failures int) time.Duration {
	return wake.BackoffAfter(failures, firstRetry, lastRetry)
}

func (d *decision) decideStops(stopping []Node) {
	var toCall, toAccept, toFinish, failing, lingering []Node
	for _, node := range stopping {
		if node.Outcome.Failures > 0 {
			failing = append(failing, node)
		}
		isAccepted := node.Power.GetAcceptTime() != nil
		_, exists := d.listed[node.Machine()]
		if isAccepted && exists && d.hasCome(node.Power.GetAcceptTime().AsTime().Add(releaseTimeout(d.Config)+lingerAlarm)) {
			lingering = append(lingering, node)
		}
		if d.mayRemove(node) {
			d.plan.Removals = append(d.plan.Removals, node.Machine())
		}
		switch {
		case node.Calling:
		case !isAccepted && node.Outcome.succeeded():
			toAccept = append(toAccept, node)
		case isAccepted && d.isGone(node):
			toFinish = append(toFinish, node)
		case (!isAccepted || exists) && d.hasCome(d.nextStopTime(node)):
			toCall = append(toCall, node)
		}
	}
	d.plan.accept(toAccept, pools.Stopping)
	d.plan.finish(toFinish, d.Lists)
	d.batchStops(toCall)
	if len(failing) > 0 {
		d.raiseAlarm(nodestatus.DescribeStopFailure(hostList(failing), failing[0].Outcome.Message))
	}
	if len(lingering) > 0 {
		d.raiseAlarm(fmt.Sprintf("has stopped %s, but the machines still exist; delete them at the provider", hostList(lingering)))
	}
}

// mayRemove reports whether a stopping node's machine may be taken out of the listing although its host has not
// confirmed its end, which a dead host never does. Absence from the listing counts as proof of death, so the cleanup
// of every job there must be confirmed already.
func (d *decision) mayRemove(node Node) bool {
	status := d.listed[node.Machine()]
	if status.Phase != provider.Terminating || node.HasOwners {
		return false
	}
	return node.Power.GetWasLost() || (!status.StopDeadline.IsZero() && d.hasCome(status.StopDeadline.Add(releaseTimeout(d.Config))))
}

func (d *decision) raiseAlarm(predicate string) {
	d.plan.Alarms = append(d.plan.Alarms, shorten("pool "+d.Config.GetName()+" "+predicate))
}

// nextStopTime is when the provider may be asked, or asked again, to stop a machine.
func (d *decision) nextStopTime(node Node) time.Time {
	switch {
	case node.Outcome.Failures > 0:
		return node.Outcome.Time.Add(RetryDelay(node.Outcome.Failures))
	case node.Outcome.exists():
		return node.Outcome.Time.Add(releaseTimeout(d.Config))
	case node.Power.GetAcceptTime() != nil:
		return node.Power.GetAcceptTime().AsTime().Add(releaseTimeout(d.Config))
	}
	return d.now
}

// isGone reports whether the name of a node whose stop was accepted can be given to a new machine.
func (d *decision) isGone(node Node) bool {
	if d.Lists {
		_, exists := d.listed[node.Machine()]
		return node.Listed && !exists
	}
	issued, accepted := node.Power.GetIssueTime().AsTime(), node.Power.GetAcceptTime().AsTime()
	// An earlier leader's program may still be running, and it knows machines only by name.
	wasRepeated := issued.Before(d.LeaderSince) && !accepted.Before(d.LeaderSince)
	if wasRepeated && !d.hasCome(issued.Add(StopTimeout(d.Config))) {
		return false
	}
	return d.hasCome(accepted.Add(releaseTimeout(d.Config)))
}

// stopKind is equal for nodes that can share a call.
type stopKind struct {
	mustIssue, reportFailure bool
	// isolated is the name of a node that gets its own call.
	isolated string
}

func stopKindOf(node Node) stopKind {
	isFirstCall := !node.Outcome.exists() && node.Power.GetAcceptTime() == nil
	kind := stopKind{mustIssue: node.Power.GetIssueTime() == nil, reportFailure: isFirstCall && node.Power.GetBootFailed()}
	if node.Outcome.Failures >= isolateAfter {
		kind.isolated = node.Name
	}
	return kind
}

func (d *decision) batchStops(nodes []Node) {
	for _, group := range groupBy(nodes, stopKindOf) {
		kind := stopKindOf(group[0])
		for batch := range slices.Chunk(group, maxStopBatch) {
			d.plan.Stops = append(d.plan.Stops, Call{Nodes: batch, MustIssue: kind.mustIssue, ReportFailure: kind.reportFailure})
		}
	}
}
