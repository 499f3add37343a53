package attempts

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Storage and name service outages. Commands carry JobStorage and StorageFault only from level.StorageOutages on, which gates
// everything in this file.

const (
	// A job retries after 1, 2, 4, … up to shortStorageDelayS seconds. After shortStorageTries it retries every longStorageDelayS,
	// because each try leaves an attempt in the state.
	shortStorageDelayS = 30
	shortStorageTries  = 20
	longStorageDelayS  = 300
)

// MergePaths returns the sorted union of two lists; only the newer one if the union is too long.
func MergePaths(older, newer []string) []string {
	union := slices.Compact(slices.Sorted(slices.Values(slices.Concat(older, newer))))
	if len(union) > bounds.MaxStoragePaths {
		return MergePaths(nil, newer)
	}
	return union
}

// noteStorageFault records the outage that a job has run into.
func (m *Manager) noteStorageFault(job uint32, fault *apiv1.StorageFault) {
	kept := &apiv1.StorageFault{Message: fault.Message, NeededBytes: fault.NeededBytes}
	if records.IsValidCode(fault.Code) {
		kept.Code = fault.Code
	}
	if bounds.AreStoragePaths([]string{fault.Directory}) {
		kept.Directory = fault.Directory
	}
	m.ChangeJob(m.State.Job(job), func(s *apiv1.JobStatus) { s.StorageFault = kept })
}

// MarkStorageUnprepared records that an outage kept a node from preparing an attempt. The node reports the outage as a condition.
// It is not charged a launch failure: an outage of shared storage would drain the cluster.
func (m *Manager) MarkStorageUnprepared(a *apiv1.Attempt, node uint32, fault *apiv1.StorageFault, message string) {
	if records.IsUnprepared(a, node) {
		return
	}
	next := state.CopyAttempt(a)
	next.Revision = m.Revision
	next.Unprepared = append(slices.Clone(a.Unprepared),
		&apiv1.UnpreparedNode{Node: node, Placement: a.Fence.Placement, Sentence: message, Storage: true})
	m.State.PutAttempt(next)
	m.noteStorageFault(a.JobId, fault)
}

// LacksStorage reports whether an outage kept a node from preparing an attempt.
func LacksStorage(a *apiv1.Attempt, node uint32) bool {
	return slices.ContainsFunc(a.Unprepared, func(u *apiv1.UnpreparedNode) bool { return u.Node == node && u.Storage })
}

// RequeueForStorage ends a running attempt in which a step failed during an outage, if the job recovers automatically. Otherwise
// the job's script would turn the outage into an error of the job. An attempt that was given notice ends as the notice says.
func (m *Manager) RequeueForStorage(a *apiv1.Attempt, node uint32, fault *apiv1.StorageFault) {
	recovers := m.State.Job(a.JobId).Spec.AutomaticRecovery
	if fault == nil || !recovers || a.State != records.AttemptRunning || records.NoticeOf(a) != nil {
		return
	}
	e := outcome.Ending{
		Class: records.ClassRequeued, FaultNode: node, Storage: true,
		Message: fmt.Sprintf("node %s: %s", m.State.Node(node).Spec.Name, fault.Message),
	}
	if records.IsShortage(fault) {
		pauseS, isBelieved := m.pauseForSpace(a, fault)
		if !isBelieved {
			return
		}
		e.FaultNode, e.NotBefore = 0, &timestamppb.Timestamp{Seconds: m.Now().Seconds + pauseS}
	}
	m.noteStorageFault(a.JobId, fault)
	m.Finish(a, e)
	if m.State.Level() >= level.OutlastedOutages {
		ended := m.State.Attempt(a.JobId, a.Number)
		m.ChangeAttempt(ended, func(a *apiv1.Attempt) { a.StorageFault = &apiv1.StorageFault{NeededBytes: fault.NeededBytes} })
		incidents.RecordStorageFault(m.Tx, ended, fault)
	}
}

// waitForStorage sets when a job is tried again after an outage. It uses up no tries and is never held.
func (m *Manager) waitForStorage(s *apiv1.JobStatus, e outcome.Ending) {
	s.StorageFailures++
	delay := int64(longStorageDelayS)
	if s.StorageFailures <= shortStorageTries {
		delay = min(int64(1)<<(s.StorageFailures-1), shortStorageDelayS)
	}
	s.NotBefore = &timestamppb.Timestamp{Seconds: max(m.Now().Seconds+delay, e.NotBefore.GetSeconds()), Nanos: m.Now().Nanos}
	s.Sentence = e.Message + "; the job waits and is retried automatically"
	if e.Class != records.ClassLaunch {
		s.Ahead = true // as after any other failure of a node
	}
}

// StorageReached notes that an attempt starts, and adds where its first node found the job's directories.
func StorageReached(s *apiv1.JobStatus, found *apiv1.JobStorage) {
	s.StorageFault, s.StorageFailures = nil, 0
	if found == nil || !bounds.AreStoragePaths(found.Mounts) || !bounds.AreStoragePaths(found.Directories) {
		return
	}
	s.Storage = &apiv1.JobStorage{
		Mounts:      MergePaths(s.Storage.GetMounts(), found.Mounts),
		Directories: MergePaths(s.Storage.GetDirectories(), found.Directories),
	}
}

// MarkUnprepared records that a node could not prepare an attempt, and charges the node. Once for each attempt.
func (m *Manager) MarkUnprepared(a *apiv1.Attempt, node uint32, message string) {
	if records.IsUnprepared(a, node) {
		return
	}
	next := state.CopyAttempt(a)
	next.Revision = m.Revision
	next.Unprepared = append(slices.Clone(a.Unprepared), &apiv1.UnpreparedNode{Node: node, Placement: a.Fence.Placement, Sentence: message})
	m.State.PutAttempt(next)
	m.Blame.RecordLaunchFailure(node, message)
}
