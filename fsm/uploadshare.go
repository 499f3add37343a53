package fsm

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// One user's share of the unfinished uploads, so that one user cannot block all others.
const (
	maxUploadsPerUser = maxUploads / 16
	// maxUploadBytesPerUser counts the announced sizes, so an upload that was admitted can always finish.
	maxUploadBytesPerUser = 128 << 20
)

// CheckUploadShare refuses a piece that would begin an upload beyond the user's share. Apply calls it from level.UploadShares,
// servers below that level.
func CheckUploadShare(v *View, uid uint32, piece *apiv1.PutBlobRequest) *apiv1.ErrorDetail {
	whole := uint64(len(piece.Data)) == piece.Size
	stored := slices.Contains(v.Blob(piece.Sha256).GetUids(), uid)
	continues := v.BlobAt(state.BlobKey{SHA256: piece.Sha256, Upload: uint64(uid) + 1}) != nil
	if whole || stored || continues || piece.Size > MaxBlobBytes {
		return nil
	}
	count, bytes := v.UploadsOf(uid)
	if count < maxUploadsPerUser && bytes+piece.Size <= maxUploadBytesPerUser {
		return nil
	}
	return refuse("UPLOADS_TOO_MANY", "blob "+piece.Sha256,
		"you have %d unfinished uploads of %d bytes in total; one user may have %d uploads and %d bytes: finish some, or wait up to an hour for them to expire",
		count, bytes, maxUploadsPerUser, maxUploadBytesPerUser)
}
