package node

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/membership"
	"github.com/muster-hpc/muster/node/internal/runlog"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// After a restore the controllers ask every node what it runs and has run, and adopt the running work. Until they have settled the
// restore, the agent ends nothing for being unknown and starts nothing that the restored state was launching. Then restore_late.go applies.

// Bounds of an inventory.
const (
	// inventoryInterval is how often it is sent again. The leader keeps it in memory only, and a new leader's placements wait for it.
	inventoryInterval = 2 * time.Second
	// maxPastAttempts keeps it under 1 MiB. With more, it counts as incomplete.
	maxPastAttempts = 20_000
	// maxRecentSteps bounds the ended steps of an attempt, which are listed because other nodes may still run their parts.
	maxRecentSteps = 16
	// maxBlobBytes is what fits into an adoption, and maxInventoryBlobBytes bounds all scripts and environments.
	maxBlobBytes          = 192 << 10
	maxInventoryBlobBytes = 4 << 20
)

// restoreState is what the agent knows of the last restore. Guarded by Agent.mu.
type restoreState struct {
	// open is the restore that waits for nodes; nil if there is none.
	open *logv1.Restore
	// noticed is when the agent first saw the restore, and reported when it last sent an inventory; both by the boot-time clock.
	noticed, reported time.Duration
	// lastJobID is the highest job id that the agent had heard of before.
	lastJobID uint32
	// access is what the node knew of hosts, operators and admins before.
	access formerAccess
	// retell is set until the checkpoints of running attempts have been reported again.
	retell bool
	// incarnation is that of the last restore according to the orders.
	incarnation uint64
	// kept are the attempts that await adoption after the restore is settled, by job. They are ended at deadline.
	kept     []attemptKey
	deadline time.Time
}

// noteRestore notices a restore that the node had not seen, and reports whether there is one. a.mu is held.
func (a *Agent) noteRestore(before, now *logv1.Position) bool {
	if now.GetRestoredIncarnation() <= before.GetRevision().GetIncarnation() {
		return false
	}
	a.log.Warn("the controllers' state was restored; reporting what this node runs and has run", "incarnation", now.RestoredIncarnation)
	a.keepForAdoption(nil)
	a.restore = restoreState{incarnation: now.RestoredIncarnation, noticed: a.boot(), lastJobID: before.GetLastJobId(), retell: true}
	a.restore.access = formerAccess{rules: a.HostAccess(), revision: before.GetRevision()}
	return true
}

// followRestore takes in whether a restore is open, together with the orders of the same response. a.mu is held.
func (a *Agent) followRestore(open *logv1.Restore, position *logv1.Position) {
	a.restore.incarnation = position.GetRestoredIncarnation()
	if open != nil && a.restore.open == nil {
		a.restore.reported, a.restore.retell = 0, true
		a.news.Notify()
	}
	a.restore.open = open
	if open == nil && a.restore.retell {
		a.checkpoints.Retell()
	}
	a.restore.retell = a.restore.retell && open != nil
}

// ordersDuringRestore leaves out of the orders the restored work that the node does not have: it may have run here and been
// forgotten. a.mu is held.
func (a *Agent) ordersDuringRestore(desired []*nodev1.DesiredAttempt) []*nodev1.DesiredAttempt {
	var orders []*nodev1.DesiredAttempt
	for _, order := range desired {
		at := a.attempts[keyOf(order.GetJob().GetId(), order.GetFence())]
		if order.GetWant() == nodev1.WorkState_WORK_STATE_ENDED {
			orders = append(orders, order)
			continue
		}
		if at == nil {
			continue
		}
		isRestoredLaunch := func(want *nodev1.DesiredStep) bool {
			isOld := want.GetStep().GetCreateTime().AsTime().Before(a.restore.open.GetTime().AsTime())
			return isOld && want.GetWant() == nodev1.WorkState_WORK_STATE_PREPARED && at.steps[want.GetStep().GetId()] == nil
		}
		if slices.ContainsFunc(order.GetSteps(), isRestoredLaunch) {
			order = proto.CloneOf(order)
			order.Steps = slices.DeleteFunc(order.Steps, isRestoredLaunch)
		}
		orders = append(orders, at.keepLongerTimeLimit(order))
	}
	return orders
}

// keepLongerTimeLimit returns an order that does not take back an extension of the time limit, which the controllers have yet to adopt.
func (at *attempt) keepLongerTimeLimit(order *nodev1.DesiredAttempt) *nodev1.DesiredAttempt {
	longest := order.GetTimeLimitS()
	for _, s := range at.steps {
		if s.phase == PhaseRunning {
			longest = max(longest, s.limitS)
		}
	}
	if order.GetTimeLimitS() == 0 || longest == order.GetTimeLimitS() {
		return order
	}
	extended := proto.CloneOf(order)
	extended.TimeLimitS = longest
	return extended
}

// inventoryIfDue returns the inventory for a Sync, or nil. a.mu is held.
func (a *Agent) inventoryIfDue() *logv1.Inventory {
	restore, now := a.restore.open, a.boot()
	isWanted := restore != nil || len(a.restore.kept) > 0
	if !isWanted || (a.restore.reported != 0 && now-a.restore.reported < inventoryInterval) {
		return nil
	}
	a.restore.reported = now
	if restore == nil {
		return a.lateInventory()
	}
	log := runlog.At(a.cfg.Dir).Read()
	inventory := &logv1.Inventory{
		Incarnation: restore.Incarnation, KnownSince: log.Since, KnownSinceFirstJoin: log.FirstJoin,
		LastNodeNumber: a.members.Record().GetLastNodeNumber(), LastJobId: a.restore.lastJobID,
	}
	if a.control.level >= revocationsLevel {
		inventory.Revocations = a.restore.access.lostRevocations(restore, a.HostAccess())
	}
	addPast := func(past *logv1.PastAttempt) {
		// A backup that was taken while an earlier restore waited has jobs above LastJobId. They ran after that restore.
		isAfterEarlierRestore := past.GetFence().GetIncarnation() > restore.GetStateRevision().GetIncarnation()
		if cmp.Or(past.ArrayJobId, past.JobId) <= restore.LastJobId || isAfterEarlierRestore {
			inventory.Past = append(inventory.Past, past)
		}
	}
	blobRoom := maxInventoryBlobBytes
	for _, at := range a.attempts {
		switch {
		case !at.hasStarted():
		case at.record.GetReaped() || a.ofEarlierBoot(at):
			addPast(at.describePast())
		default:
			inventory.Live = append(inventory.Live, a.describeLive(at, &blobRoom))
		}
	}
	for _, entry := range log.Entries {
		if membership.CompareRevisions(entry.Revision, restore.StateRevision) >= 0 {
			addPast(entry.Attempt)
		}
	}
	if len(inventory.Past) > maxPastAttempts {
		inventory.Past, inventory.KnownSince, inventory.KnownSinceFirstJoin = inventory.Past[:maxPastAttempts], nil, false
	}
	trimCommitted(inventory.Past, restore, blobRoom)
	return inventory
}

func (at *attempt) hasStarted() bool { return at.record.GetStartBootNs() != 0 }

// describePast says which attempt this is, and how its script ended if it did by itself.
func (at *attempt) describePast() *logv1.PastAttempt {
	past := &logv1.PastAttempt{
		JobId: at.record.GetJobId(), Fence: at.record.GetFence(), EndTime: at.record.GetReapedTime(),
		Publications: at.record.GetPublications(), Committed: at.record.GetCommitted(),
	}
	status := at.recordedOrder().GetJob().GetStatus()
	if index, err := strconv.ParseUint(status.GetArrayIndexes(), 10, 32); err == nil {
		past.ArrayJobId, past.ArrayIndex = status.GetArrayJobId(), uint32(index)
	}
	script := at.steps[environ.BatchStep]
	if script == nil || script.phase != PhaseEnded || len(script.final.GetTasks()) != 1 {
		return past
	}
	exit := script.final.GetTasks()[0].GetExit()
	wasInterrupted := script.final.GetTimeLimit() || script.final.GetDeadline() || at.wasGraceSignalled()
	if exit != nil && !wasInterrupted && !exit.EndedBySupervisor && !exit.OutOfMemory && exit.Signal == 0 && exit.LaunchError == "" {
		past.ExitCode = proto.Uint32(exit.Code)
	}
	return past
}

func (at *attempt) wasGraceSignalled() bool {
	for _, s := range at.steps {
		if graceSignalled(s.final) {
			return true
		}
	}
	return at.record.GetLeftOnNotice()
}

// describeLive describes the node's part of a started attempt. It takes the size of the blobs that it adds from blobRoom. a.mu is held.
func (a *Agent) describeLive(at *attempt, blobRoom *int) *logv1.LiveAttempt {
	live := &logv1.LiveAttempt{Attempt: at.describePast()}
	order := cmp.Or(at.recordedOrder(), at.started)
	if order == nil || at.ended || at.reaping {
		return live
	}
	ranFor := a.boot() - time.Duration(at.record.GetStartBootNs())
	live.Job, live.NodeList, live.NodeIndex, live.Share = order.GetJob(), order.GetNodeList(), order.GetNodeIndex(), a.shareOf(order)
	live.StartTime, live.TimeLimitS, live.ImexChannel = timestamppb.New(clustertime.Now().Add(-ranFor)), order.GetTimeLimitS(), order.GetImexChannel()
	ended := 0
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(at.steps))) {
		s := at.steps[id]
		if s.phase == PhaseRunning && s.limitS != 0 {
			live.TimeLimitS = s.limitS
		}
		if s.isFirstStep() || (s.phase != PhaseStarting && s.phase != PhaseRunning && s.phase != PhaseEnded) {
			continue
		}
		step := proto.CloneOf(s.record.GetOrder().GetSteps()[0].GetStep())
		step.State = apiv1.StepState_STEP_STATE_RUNNING
		if endWasTakenIn := s.phase == PhaseEnded && s.settled != 0 && s.settled < a.restore.noticed; endWasTakenIn {
			step.State = apiv1.StepState_STEP_STATE_COMPLETED
			ended++
		}
		if step.State == apiv1.StepState_STEP_STATE_RUNNING || ended <= maxRecentSteps {
			live.Steps = append(live.Steps, step)
		}
	}
	for _, hash := range a.blobsToReport(order) {
		if data, cached := a.blobs.Cache.Peek(hash); cached && len(data) <= min(maxBlobBytes, *blobRoom) {
			live.Blobs, *blobRoom = append(live.Blobs, data), *blobRoom-len(data)
		}
	}
	return live
}

// blobsToReport returns the hashes of what a restart of the job needs and the restored state may lack. a.mu is held.
func (a *Agent) blobsToReport(order *nodev1.DesiredAttempt) []string {
	if order.GetNodeIndex() != 0 {
		return nil
	}
	var hashes []string
	job := order.GetJob()
	if job.GetId() > a.restore.open.GetLastJobId() {
		hashes = append(hashes, job.GetSpec().GetScriptBlob(), job.GetSpec().GetEnvironmentBlob())
	}
	for _, input := range job.GetStatus().GetInputs() {
		hashes = append(hashes, input.GetBlob())
	}
	return hashes
}

// shareOf returns the devices and tasks that an order gives this node; nil if the order does not say.
func (a *Agent) shareOf(order *nodev1.DesiredAttempt) *apiv1.NodeGroup {
	tasks, err := notation.ExpandCounts(order.GetTasksPerNode())
	if err != nil || int(order.GetNodeIndex()) >= len(tasks) {
		return nil
	}
	share := &apiv1.NodeGroup{
		CpuMask: order.GetCpuMask(), GpuMask: order.GetGpuMask(), MemoryMb: order.GetMemoryMb(), Gres: order.GetGres(), Tasks: tasks[order.GetNodeIndex()],
	}
	for i, component := range order.GetComponents() {
		if names, err := notation.Expand(component.GetNodeList()); err == nil && slices.Contains(names, a.cfg.Spec.GetName()) {
			share.Component = uint32(i)
		}
	}
	return share
}

// interruptRunLogAfterReboot notes that the last records before a reboot may not have reached the disk.
func (a *Agent) interruptRunLogAfterReboot() {
	if !a.rebooted || a.isKeeper() {
		return
	}
	if err := runlog.At(a.cfg.Dir).Interrupt(); err != nil {
		a.log.Warn("cannot write the log of finished attempts", "err", err)
	}
}

// beginRunLog starts the run log at an admission, unless it is running. a.mu is held.
func (a *Agent) beginRunLog(admitted *apiv1.Revision, isFirstJoin bool) {
	if a.isKeeper() || admitted == nil {
		return
	}
	if err := runlog.At(a.cfg.Dir).Begin(admitted, isFirstJoin); err != nil {
		a.log.Warn("cannot write the log of finished attempts", "err", err)
	}
}

// logForgotten enters the started attempts among items that are about to be forgotten into the run log. a.mu is held.
func (a *Agent) logForgotten(items []finishedItem) {
	var attempts []*logv1.PastAttempt
	for _, item := range items {
		if item.step == nil && item.attempt.hasStarted() {
			attempts = append(attempts, item.attempt.describePast())
		}
	}
	if len(attempts) == 0 {
		return
	}
	if err := runlog.At(a.cfg.Dir).Append(attempts, a.control.seen); err != nil {
		a.log.Warn("cannot write the log of finished attempts; after a restore more jobs would be held", "err", err)
	}
}

// RestoredIncarnation returns the incarnation of the last restore that the node has seen; 0 if none.
func (a *Agent) RestoredIncarnation() uint64 { return a.members.Record().GetRestoredIncarnation() }

// AddControllers takes the addresses at which a controller says that the node's cluster is.
func (a *Agent) AddControllers(request *nodev1.AnnounceControllersRequest) error {
	if id := a.members.Record().GetId(); id != "" && id != request.GetClusterId() {
		return fmt.Errorf("node %s belongs to the cluster with id %s", a.cfg.Spec.GetName(), id)
	}
	if err := a.members.CheckIncarnation(request.GetIncarnation()); err != nil {
		return err
	}
	a.members.AddAddresses(request.GetControllers())
	return nil
}
