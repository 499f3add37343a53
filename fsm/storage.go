package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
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

// storageReached notes that an attempt starts, and adds where its first node found the job's directories.
func storageReached(s *apiv1.JobStatus, found *apiv1.JobStorage) {
	s.StorageFault, s.StorageFailures = nil, 0
	if found == nil || !bounds.AreStoragePaths(found.Mounts) || !bounds.AreStoragePaths(found.Directories) {
		return
	}
	s.Storage = &apiv1.JobStorage{
		Mounts:      mergePaths(s.Storage.GetMounts(), found.Mounts),
		Directories: mergePaths(s.Storage.GetDirectories(), found.Directories),
	}
}

// mergePaths returns the sorted union of two lists; only the newer one if the union is too long.
func mergePaths(older, newer []string) []string {
	union := slices.Compact(slices.Sorted(slices.Values(slices.Concat(older, newer))))
	if len(union) > bounds.MaxStoragePaths {
		return mergePaths(nil, newer)
	}
	return union
}

// noteStorageFault records the outage that a job has run into.
func (m *Machine) noteStorageFault(job uint32, fault *apiv1.StorageFault) {
	kept := &apiv1.StorageFault{Message: fault.Message, NeededBytes: fault.NeededBytes}
	if validCode(fault.Code) {
		kept.Code = fault.Code
	}
	if bounds.AreStoragePaths([]string{fault.Directory}) {
		kept.Directory = fault.Directory
	}
	m.changeJob(m.s.Job(job), func(s *apiv1.JobStatus) { s.StorageFault = kept })
}

// markStorageUnprepared records that an outage kept a node from preparing an attempt. The node reports the outage as a condition.
// It is not charged a launch failure: an outage of shared storage would drain the cluster.
func (m *Machine) markStorageUnprepared(a *apiv1.Attempt, node uint32, fault *apiv1.StorageFault, sentence string) {
	if isUnprepared(a, node) {
		return
	}
	next := state.CopyAttempt(a)
	next.Revision = m.rev
	next.Unprepared = append(slices.Clone(a.Unprepared),
		&apiv1.UnpreparedNode{Node: node, Placement: a.Fence.Placement, Sentence: sentence, Storage: true})
	m.s.PutAttempt(next)
	m.noteStorageFault(a.JobId, fault)
}

// lacksStorage reports whether an outage kept a node from preparing an attempt.
func lacksStorage(a *apiv1.Attempt, node uint32) bool {
	return slices.ContainsFunc(a.Unprepared, func(u *apiv1.UnpreparedNode) bool { return u.Node == node && u.Storage })
}

// requeueForStorage ends a running attempt in which a step failed during an outage, if the job recovers automatically. Otherwise
// the job's script would turn the outage into an error of the job. An attempt that was given notice ends as the notice says.
func (m *Machine) requeueForStorage(a *apiv1.Attempt, node uint32, fault *apiv1.StorageFault) {
	recovers := m.s.Job(a.JobId).Spec.AutomaticRecovery
	if fault == nil || !recovers || a.State != attemptRunning || NoticeOf(a) != nil {
		return
	}
	e := ending{
		class: classRequeued, fault: node, storage: true,
		sentence: fmt.Sprintf("node %s: %s", m.s.Node(node).Spec.Name, fault.Message),
	}
	if isShortage(fault) {
		pauseS, isBelieved := m.pauseForSpace(a, fault)
		if !isBelieved {
			return
		}
		e.fault, e.notBefore = 0, &timestamppb.Timestamp{Seconds: m.now().Seconds + pauseS}
	}
	m.noteStorageFault(a.JobId, fault)
	m.finishAttempt(a, e)
	if m.s.Level() >= level.OutlastedOutages {
		ended := m.s.Attempt(a.JobId, a.Number)
		m.changeAttempt(ended, func(a *apiv1.Attempt) { a.StorageFault = &apiv1.StorageFault{NeededBytes: fault.NeededBytes} })
		incidents.RecordStorageFault(m.tx(), ended, fault)
	}
}

// waitForStorage sets when a job is tried again after an outage. It uses up no tries and is never held.
func (m *Machine) waitForStorage(s *apiv1.JobStatus, e ending) {
	s.StorageFailures++
	delay := int64(longStorageDelayS)
	if s.StorageFailures <= shortStorageTries {
		delay = min(int64(1)<<(s.StorageFailures-1), shortStorageDelayS)
	}
	s.NotBefore = &timestamppb.Timestamp{Seconds: max(m.now().Seconds+delay, e.notBefore.GetSeconds()), Nanos: m.now().Nanos}
	s.Sentence = e.sentence + "; the job waits and is retried automatically"
	if e.class != classLaunch {
		s.Ahead = true // as after any other failure of a node
	}
}
