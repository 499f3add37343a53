package blobs

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// stepStorageFactor lets running jobs go on starting steps after their owner's submissions have reached the limit.
const stepStorageFactor = 2

// One user's share of the unfinished uploads, so that one user cannot block all others.
const (
	MaxUploadsPerUser = maxUploads / 16
	// maxUploadBytesPerUser counts the announced sizes, so an upload that was admitted can always finish.
	maxUploadBytesPerUser = 128 << 20
)

// CheckUploadShare refuses a piece that would begin an upload beyond the user's share. Apply calls it from level.UploadShares,
// servers below that level.
func CheckUploadShare(v *state.View, uid uint32, piece *apiv1.PutBlobRequest) *apiv1.ErrorDetail {
	whole := uint64(len(piece.Data)) == piece.Size
	stored := slices.Contains(v.Blob(piece.Sha256).GetUids(), uid)
	continues := v.BlobAt(state.BlobKey{SHA256: piece.Sha256, Upload: uint64(uid) + 1}) != nil
	if whole || stored || continues || piece.Size > MaxBlobBytes {
		return nil
	}
	count, bytes := v.UploadsOf(uid)
	if count < MaxUploadsPerUser && bytes+piece.Size <= maxUploadBytesPerUser {
		return nil
	}
	return txn.Refuse("UPLOADS_TOO_MANY", "blob "+piece.Sha256,
		"you have %d unfinished uploads of %d bytes in total; one user may have %d uploads and %d bytes: finish some, or wait up to an hour for them to expire",
		count, bytes, MaxUploadsPerUser, maxUploadBytesPerUser)
}

// checkUserBlobs is checkUserBytes for the blobs that come with a command. Those that are stored already cost nothing.
func checkUserBlobs(tx txn.Tx, blobs []*logv1.BlobContent) *apiv1.ErrorDetail {
	if tx.State.UserLimits().MaxStoredMB == 0 {
		return nil
	}
	var added uint64
	for _, blob := range blobs {
		if tx.State.Blob(blob.Sha256) == nil {
			added += uint64(len(blob.Data))
		}
	}
	return checkUserBytes(tx, added)
}

// checkUserBytes refuses further bytes that would take the caller beyond the limit.
func checkUserBytes(tx txn.Tx, added uint64) *apiv1.ErrorDetail {
	limitMB := tx.State.UserLimits().MaxStoredMB
	if limitMB == 0 || added == 0 {
		return nil
	}
	allowed := int64(limitMB) << 20
	if tx.Command.GetCreateStep() != nil {
		allowed *= stepStorageFactor
	}
	caller := tx.Caller()
	stored := tx.State.UsedBy(caller.Uid).StoredBytes
	if stored+int64(added) <= allowed || !access.IsLimited(tx) {
		return nil
	}
	refusal := txn.Refuse("USER_STORAGE_FULL", "user "+caller.Name,
		"user %s has %d KiB of scripts and environments stored and needs %d KiB more; the limit is %d MiB (user_max_stored_mb). "+
			"Cancel jobs or wait for them to end; their space is freed within an hour",
		caller.Name, stored>>10, (added+1023)>>10, limitMB)
	refusal.RetryAfterMs = access.UserLimitRetryMs
	return refusal
}
