package diagnosis

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file has the input of the tables.

// Progress says what shows that a run got further than those before it.
type Progress uint8

const (
	// NoProgress: nothing does.
	NoProgress Progress = iota
	// RanLong: it ran for progress_after_s, and may have saved where Muster cannot see it.
	RanLong
	// Saved: it saved a checkpoint that is further in training.
	Saved
)

// Case is everything that a diagnosis depends on.
type Case struct {
	Spec     *apiv1.JobSpec
	Settings *apiv1.Settings
	// Level is the cluster's feature level, and Now its time.
	Level uint32
	Now   *timestamppb.Timestamp
	// Symptom is how the failure showed, and Message says that in words, or is empty.
	Symptom  apiv1.FailureClass
	Message  string
	Evidence []*apiv1.Evidence
	// Nodes is the number of nodes of the attempt or group.
	Nodes      int
	HasStarted bool
	// RanS is for how many seconds it ran, and PriorRanS for how many the attempt before it did.
	RanS, PriorRanS int64
	Progress        Progress
	// SavedStep is the step of the checkpoint that a restart would load; 0 if it has none.
	SavedStep uint64
	// FailedToResume is set if the run began from that checkpoint and reported no later step.
	FailedToResume bool
	// SavedWithoutStep says that the attempt has saved, but that no step shows whether it got further.
	SavedWithoutStep bool
	// SavedUnverified says that the attempt has saved, but that the job has only checkpoints whose verdict is unknown.
	SavedUnverified bool
	// ResumedLocally is set if it began from a local checkpoint.
	ResumedLocally bool
	// FailedAtStart is set if it failed before it trained, and HasTrained if an earlier attempt with the same code has trained.
	FailedAtStart, HasTrained bool
	// HasNewCode is set if `muster restart` has changed the job's script, arguments or variables.
	HasNewCode bool
	// NeverMoved is set if all attempts with the same code had the same nodes, and HasAllNodes if the cluster has no others.
	NeverMoved, HasAllNodes bool
	// HasDiverged is set if its output or its weights have shown a failure of the training.
	HasDiverged bool
	// HasLoadedBadSave is set if it has failed at once from a later save than the chosen one.
	HasLoadedBadSave bool
	// Successor is the job that its script has submitted after the failure, to continue the run; 0 if there is none.
	Successor uint32
	// Error is the program's first error, and PriorError that of the attempt before. Both may be nil.
	Error, PriorError *apiv1.ProgramError
	// SaverError is the first error of the attempt that wrote the checkpoint from which this one failed to resume; it may be nil.
	SaverError *apiv1.ProgramError
	// IsOneOfMany is set for an element of an array, and for a trial of a sweep.
	IsOneOfMany bool
	// HoldHint ends the message if the job is held for a failure of its program.
	HoldHint string
	// IsNoTraining is set for a job that has never trained, and declares no directory for saves.
	IsNoTraining bool
	// FailsAfterTraining is set if its training has finished, and the attempt before has then failed in the same way.
	// MayFailAfterTraining is set if nothing shows whether that training has finished.
	FailsAfterTraining, MayFailAfterTraining bool
	// RepeatsFailedTrial is set if only trials of a sweep have crashed, and the attempt before has failed in the same way.
	RepeatsFailedTrial bool
	// Permit records a finding, and reports whether the policy acts on it. If it is nil, nothing is recorded.
	Permit func(kind apiv1.FindingKind, evidence string) bool
	// TaskExitCode is that of the task that failed first, and JobExitCode that of the script. 0 is none.
	TaskExitCode, JobExitCode uint32
	// IsThorough is set if the nodes have run their thorough checks.
	IsThorough bool
	// Trial may be nil.
	Trial *apiv1.CheckpointTrial
	// Older is the checkpoint before that one; nil if there is none.
	Older *apiv1.Checkpoint
	// IsGroup is set for a replica group, and OthersRun if another group runs or, unless PreparesSaves, has completed.
	IsGroup, OthersRun bool
	// PreparesSaves is set for a replica group that has run, if a restart of its job would set the bad saves aside.
	PreparesSaves bool
	// FollowsOwnSaves is set for a restarted replica group that had saved before it failed.
	FollowsOwnSaves bool
	// WasSuspect has the nodes of the evidence that were repaired on a suspicion lately. It is only looked up.
	WasSuspect map[string]bool
	// Neighbors pairs a node that has failed first with each node beside it in rank order. It is nil in a job of few
	// nodes, or of fewer than two spares.
	Neighbors [][2]string
	History
	Circumstances
	RoleFacts
}

// History is what earlier diagnoses of the same job have found.
type History struct {
	// Streak may be nil.
	Streak *apiv1.FailureStreak
	// UsedTries counts the restarts under the rule of a class.
	UsedTries func(apiv1.FailureClass) uint32
	// Blamed has the nodes that were blamed since the last progress: over weeks, any node may fail again after its repair. FailedFirst
	// has those that failed first in recent unexplained failures. Both are only looked up.
	Blamed, FailedFirst map[string]bool
	// Suspects are the nodes that were replaced without proof since the last progress.
	Suspects []string
	// Outlasting has the nodes of FailedFirst that failed first before the last of those was replaced. It is only looked up.
	Outlasting map[string]bool
	// RuledExitCodes has the code of each failure that a rule by exit code has decided.
	RuledExitCodes []uint32
}
