package repair

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	queued      = apiv1.NodeRepair_STATE_QUEUED
	draining    = apiv1.NodeRepair_STATE_DRAINING
	acting      = apiv1.NodeRepair_STATE_ACTING
	testing     = apiv1.NodeRepair_STATE_TESTING
	needsPerson = apiv1.NodeRepair_STATE_NEEDS_PERSON

	testOnly          = apiv1.RepairAction_KIND_TEST
	gpuReset          = apiv1.RepairAction_KIND_GPU_RESET
	reboot            = apiv1.RepairAction_KIND_REBOOT
	program           = apiv1.RepairAction_KIND_PROGRAM
	controllerProgram = apiv1.RepairAction_KIND_CONTROLLER_PROGRAM
)

const (
	// repeatWindowS is the time within which a fault's return calls for the next action.
	repeatWindowS = 7 * 86_400
	maxRecords    = 16
	// These are the defaults of RepairRule.after_s, RepairAction.timeout_s and HealthCheck.timeout_s.
	defaultAfterS, defaultTimeoutS, defaultCheckTimeoutS = 60, 600, 60
	// answerS is what an answer may take beyond the programs. It allows for a restart of the agent or a change of leader.
	answerS = 300
)

// Outcome is what a step of a repair means beyond the node's record.
type Outcome uint8

const (
	// Unchanged: the repair waits.
	Unchanged Outcome = iota
	// Advanced: it is in another phase, or was dropped.
	Advanced
	// Drained: it takes a node out of service that was not drained yet.
	Drained
	// Repaired: the node has passed its test.
	Repaired
	// GaveUp: the node needs a person.
	GaveUp
)

// Step is one look at a node's repair.
type Step struct {
	View *state.View
	// Node is a copy, which the methods change. They replace its submessages instead of writing to them.
	Node *apiv1.Node
	// Result is what the node or the leader has just reported; it may be nil.
	Result *apiv1.RepairResult
	// IsLeftToPerson is set if the node has a drain that only a resume ends.
	IsLeftToPerson bool
	// Serial is higher than that of any phase of an earlier command.
	Serial uint64
	// RebootTimeoutS is the time in which a machine boots.
	RebootTimeoutS uint32
}

// Take takes the next step, if one is due.
func (s *Step) Take() Outcome {
	if s.mustYield() {
		s.enter(queued, 0)
		return Advanced
	}
	if isTestPending(s.Node.Repair) {
		return s.awaitIdleForTest()
	}
	switch s.Node.Repair.GetState() {
	case acting:
		return s.awaitAction()
	case testing:
		return s.awaitTest()
	case needsPerson:
		return s.dropIf(s.IsLeftToPerson)
	default:
		return s.awaitTurn()
	}
}

func (s *Step) isOnlySuspected() bool {
	return s.View.Level() >= level.ConfirmedSuspects && state.IsOnlySuspected(s.Node)
}

// mustYield reports whether a suspect returns to service, because proven faults need its place under the cap. Once an
// action has begun, only a test returns the node.
func (s *Step) mustYield() bool {
	phase := s.Node.Repair.GetState()
	isUntouched := (phase == draining || phase == needsPerson) && s.Node.Repair.Action == nil
	return isUntouched && s.isOnlySuspected() && s.View.FaultyNodes().Drained > Cap(s.View)
}

func (s *Step) dropIf(isOver bool) Outcome {
	if !isOver || s.Node.Repair == nil {
		return Unchanged
	}
	s.Node.Repair = nil
	return Advanced
}

func (s *Step) enter(phase apiv1.NodeRepair_State, limitS uint32) {
	r := proto.CloneOf(s.Node.Repair)
	r.State, r.Time, r.Serial, r.Deadline = phase, s.View.Now(), max(s.Serial, r.Serial+1), nil
	if limitS > 0 {
		r.Deadline = after(r.Time, int64(limitS))
	}
	s.Node.Repair = r
}

// awaitTurn follows a fault until the first action begins. Until then the repair is dropped if the fault passes.
func (s *Step) awaitTurn() Outcome {
	n := s.Node
	fault, rule := findRepairable(s.View, n)
	// A pool replaces its machines, and after a restore a node may run jobs that are yet to be adopted.
	if rule == nil || s.IsLeftToPerson || n.Reboot != nil || n.Power != nil || state.Removed(n) || records.OpenRestore(s.View) != nil {
		return s.dropIf(true)
	}
	waitS := int64(defaultAfterS)
	if rule.AfterS != nil {
		waitS = int64(*rule.AfterS)
	}
	switch r := n.Repair; {
	case r.GetFault() != fault.Name:
		n.Repair = &apiv1.NodeRepair{State: queued, Fault: fault.Name, FaultMessage: fault.Message, Time: s.View.Now()}
		return Advanced
	case r.State == queued && records.Later(after(r.Time, waitS), s.View.Now()):
	case r.State == queued && n.DrainedByHealth:
		s.enter(draining, 0)
		return Advanced
	case r.State == queued && s.isOnlySuspected():
		if mayDrainSuspect(s.View) {
			s.enter(draining, 0)
			return Advanced // It does not count among the hour's drains, which are for proven faults.
		}
	case r.State == queued && MayDrain(s.View):
		s.enter(draining, 0)
		return Drained
	case r.State == draining && len(n.Owners) == 0 && s.View.FaultyNodes().InRepair < Cap(s.View):
		return s.beginNextAction()
	}
	return Unchanged
}

// listUntriedActions escalates by one action for each that the same rule has tried lately.
//
// No check sees the fault of a suspect, so its test cannot show that an action was too weak. Only the failure of another job
// can. So a suspect gets the reboot in place of a GPU reset before it.
func (s *Step) listUntriedActions(rule *apiv1.RepairRule, tried []*apiv1.RepairRecord) []*apiv1.RepairAction {
	actions := rule.GetActions()
	if s.Node.Repair.Fault == FaultSuspect && s.Node.Spec.GetCanReboot() && s.View.Level() >= level.FewerRelapses {
		actions, tried = skipResetBeforeReboot(actions, tried)
	}
	for _, r := range tried {
		if ruleFor(s.View, r.Fault) == rule && len(actions) > 0 {
			actions = actions[1:]
		}
	}
	return actions
}

// skipResetBeforeReboot leaves out the GPU reset that a reboot directly follows, and the records of resets with it.
func skipResetBeforeReboot(actions []*apiv1.RepairAction, tried []*apiv1.RepairRecord) ([]*apiv1.RepairAction, []*apiv1.RepairRecord) {
	next := slices.IndexFunc(actions, func(a *apiv1.RepairAction) bool { return a.Kind == reboot })
	if next < 1 || actions[next-1].Kind != gpuReset {
		return actions, tried
	}
	isReset := func(r *apiv1.RepairRecord) bool { return r.Kind == gpuReset }
	return slices.Concat(actions[:next-1], actions[next:]), slices.DeleteFunc(slices.Clone(tried), isReset)
}

func (s *Step) beginNextAction() Outcome {
	n, rule := s.Node, ruleFor(s.View, s.Node.Repair.Fault)
	recent := s.forgetOldRecords()
	untried := s.listUntriedActions(rule, recent)
	if len(untried) == 0 || len(recent) == maxRecords {
		s.enter(needsPerson, 0)
		return GaveUp
	}
	action := untried[0]
	n.Repairs = append(n.Repairs, &apiv1.RepairRecord{Time: s.View.Now(), Fault: n.Repair.Fault, Kind: action.Kind})
	s.enter(acting, cmp.Or(action.TimeoutS, defaultTimeoutS)+answerS)
	n.Repair.Action, n.Repair.BootId = action, n.Instance.GetBootId()
	switch {
	case n.State != apiv1.NodeState_NODE_STATE_UP && !reachesDownNode(action):
		return s.fail("the node is down")
	case action.Kind == testOnly:
		return s.beginTest()
	case action.Kind == reboot && !n.Spec.GetCanReboot():
		return s.fail("its agent has no reboot-program")
	case action.Kind == reboot:
		s.enter(acting, s.RebootTimeoutS)
		n.Repair.FailureMessage = ""
		n.Reboot = &apiv1.NodeReboot{State: apiv1.RebootState_REBOOT_STATE_REQUESTED, RequestedBy: "muster", RequestTime: s.View.Now()}
	}
	return Advanced
}

// forgetOldRecords returns the records that count for the escalation. The node also keeps its last repair as a suspect,
// which counts for longer.
func (s *Step) forgetOldRecords() (recent []*apiv1.RepairRecord) {
	asSuspect := lastRepairAsSuspect(s.View, s.Node)
	recent = slices.DeleteFunc(slices.Clone(s.Node.Repairs), func(r *apiv1.RepairRecord) bool {
		return !records.Later(r.Time, after(s.View.Now(), -repeatWindowS))
	})
	s.Node.Repairs = recent
	if asSuspect != nil && !slices.Contains(recent, asSuspect) && s.View.Level() >= level.RememberedSuspects {
		s.Node.Repairs = append([]*apiv1.RepairRecord{asSuspect}, recent...)
	}
	return recent
}

func (s *Step) hasResult() bool { return s.Result != nil && s.Result.Serial == s.Node.Repair.Serial }

func (s *Step) isOverdue() bool { return !records.Later(s.Node.Repair.Deadline, s.View.Now()) }

func (s *Step) awaitAction() Outcome {
	n, kind := s.Node, s.Node.Repair.Action.Kind
	hasRebooted := n.Instance.GetBootId() != n.Repair.BootId
	switch {
	case s.hasResult() && s.Result.Failed:
		return s.fail(s.Result.Message)
	case s.hasResult(), hasRebooted && kind != controllerProgram: // A program that reboots its node cannot report.
		return s.beginTest()
	case kind == reboot && n.Reboot == nil:
		return s.fail(cmp.Or(n.Repair.FailureMessage, "the reboot was cancelled"))
	case s.isOverdue() && kind == reboot:
		n.Reboot = nil
		return s.fail("the node did not come back")
	case s.isOverdue():
		return s.fail("no result in time")
	}
	return Unchanged
}

func (s *Step) beginTest() Outcome {
	limitS := s.RebootTimeoutS + answerS
	for _, check := range s.View.Settings().HealthChecks {
		limitS += cmp.Or(check.TimeoutS, defaultCheckTimeoutS)
	}
	s.enter(testing, limitS)
	return Advanced
}

// TestAfterPerson has a node tested that a person has seen to. The checks may need its devices, so its jobs leave first.
func (s *Step) TestAfterPerson(f Fault) {
	s.Node.Repair = &apiv1.NodeRepair{Fault: f.Name, FaultMessage: f.Message, Action: &apiv1.RepairAction{Kind: testOnly}}
	if len(s.Node.Owners) > 0 {
		s.enter(draining, 0)
		return
	}
	s.beginTest()
}

// isTestPending reports whether TestAfterPerson waits. No other repair has an action while it drains its node.
func isTestPending(r *apiv1.NodeRepair) bool { return r.GetState() == draining && r.Action != nil }

func (s *Step) awaitIdleForTest() Outcome {
	switch {
	case s.IsLeftToPerson:
		return s.dropIf(true)
	case len(s.Node.Owners) > 0 || s.Node.Reboot != nil:
		return Unchanged
	}
	return s.beginTest()
}

func (s *Step) awaitTest() Outcome {
	n, faults := s.Node, faultsInService(s.Node)
	switch {
	case !s.hasResult() && s.isOverdue():
		return s.fail("the node did not finish its checks in time")
	case !s.hasResult():
		return Unchanged
	case s.Result.Failed:
		return s.fail(s.Result.Message)
	case len(faults) > 0:
		return s.fail(faults[0].Message)
	case n.Shortfall != nil:
		return s.fail("it has less hardware than before")
	}
	n.Repair, n.LaunchFailures, n.Untested = nil, 0, false
	n.Resumes++ // Jobs stop avoiding it.
	return Repaired
}

func (s *Step) fail(why string) Outcome {
	n := s.Node
	n.Repair = proto.CloneOf(n.Repair)
	n.Repair.FailureMessage = why
	if last := len(n.Repairs) - 1; last >= 0 {
		n.Repairs = slices.Clone(n.Repairs)
		n.Repairs[last] = proto.CloneOf(n.Repairs[last])
		n.Repairs[last].FailureMessage = why
	}
	if s.IsLeftToPerson {
		return s.dropIf(true)
	}
	return s.beginNextAction()
}

// Drains reports whether a repair, which may be nil, keeps work off its node.
func Drains(r *apiv1.NodeRepair) bool { return r != nil && r.State != queued }

// ActionName is the word of the cluster file.
func ActionName(kind apiv1.RepairAction_Kind) string {
	return notation.EnumWord(kind)
}

// Reason is the reason of a node that a repair drains.
func Reason(n *apiv1.Node) string {
	r := n.Repair
	switch {
	case isTestPending(r):
		return "is tested when it is idle: " + r.FaultMessage
	case r.State == draining:
		return "waits for its repair: " + r.FaultMessage
	case r.State == acting:
		return fmt.Sprintf("in repair (%s): %s", ActionName(r.Action.Kind), r.FaultMessage)
	case r.State == testing:
		return "being tested: " + r.FaultMessage
	}
	why := "the fault came back after its repair"
	if r.FailureMessage != "" {
		why = fmt.Sprintf("%s failed (%s)", ActionName(r.Action.GetKind()), r.FailureMessage)
	}
	return fmt.Sprintf("needs a person: %s; %s; repair it, then run: muster nodes repaired %s --reason TEXT", r.FaultMessage, why, n.Spec.Name)
}
