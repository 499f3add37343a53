package checkpoint

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// SpareNote is in the reason of a torn file if a complete save that no scan lists lies beside it. That save's name follows.
// Controllers look for this text in what agents report, so it must not change.
const SpareNote = "; a complete save lies beside it: "

// Found is a checkpoint as it was found among files.
type Found struct {
	// Path of the directory or file: absolute from checkpoint/store, below the directory that was looked at from checkpoint/layout.
	Path string
	// Step of training; 0 also if neither name nor contents tell it.
	Step uint64
	// Format is the layout, unspecified if none fits.
	Format apiv1.CheckpointFormat
	// Verdict says whether it can be resumed from, and Reason why not, in one sentence.
	Verdict apiv1.CheckpointVerdict
	Reason  string
	// Settling tells that it would be complete if its newest file were older: somebody may still be writing it.
	Settling bool
	// Unconfirmed tells that the verdict is unknown only because the checkpoints beside it do not confirm that it has all its files.
	Unconfirmed bool
	// Unread tells that files could not be read, which says nothing about what is in them: the verdict is unknown.
	Unread bool
	// IsPostponed tells that it is unread only because a later checkpoint is sound, and the scan had done enough.
	IsPostponed bool
	// IsRemembered tells that the verdict is an earlier scan's, and that only some of its files were compared.
	IsRemembered bool
	// WeightsOnly tells that no optimizer state was found in a complete checkpoint.
	WeightsOnly bool
	// Weights is what a sample has shown, if one was asked for, or if large metadata had to be parsed anyway.
	Weights apiv1.CheckpointWeights
	// HasBackup tells that it is a torn file, and that a complete one beside it is named as its backup.
	HasBackup bool
	// OtherUser tells that it belongs to another user than the one who looked.
	OtherUser bool
	// Bytes is the size of its files, and Manifest their hash; see apiv1.Checkpoint.manifest_hash.
	Bytes    uint64
	Manifest string
	// First and Last are the oldest and the newest change of its files, by the file system's clock.
	First, Last time.Time
}

// Entry returns it in the words of the ledger.
func (f *Found) Entry() *apiv1.Checkpoint {
	return &apiv1.Checkpoint{
		Path: f.Path, Step: f.Step, Format: f.Format, Verdict: f.Verdict, Reason: f.Reason, Bytes: f.Bytes, ManifestHash: f.Manifest,
		ModifyTime: timestamppb.New(f.Last), SaveMs: uint64(max(f.Last.Sub(f.First).Milliseconds(), 0)), WeightsOnly: f.WeightsOnly,
		Weights: f.Weights,
	}
}
