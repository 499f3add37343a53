package blobs

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// MaxBlobBytes is the size of the largest blob, and so of the largest script. It is Slurm's default for scripts.
	MaxBlobBytes = 4 << 20
	// MaxEnvironmentBytes is the size of the largest environment.
	MaxEnvironmentBytes = 1 << 20
	// MaxPieceBytes is the size of the largest piece of an upload: it fits into a log entry.
	MaxPieceBytes = 192 << 10
	// maxUploads bounds the unfinished uploads of all users together, and so their size to 4 GiB.
	maxUploads = 1024
	// BlobGraceS is how long a blob stays after its upload though nothing refers to it: a submission may be on its way.
	BlobGraceS = 15 * 60
	// maxBlobUIDs bounds the users that may read one blob by having uploaded it. The list is copied at every change.
	maxBlobUIDs = 10_000
)

// HashContents returns the name of the blob with these contents.
func HashContents(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// Store stores whole blobs that came with a command. Nothing is stored if one is wrong.
func Store(tx txn.Tx, blobs []*logv1.BlobContent) *apiv1.ErrorDetail {
	for _, b := range blobs {
		if len(b.Data) > MaxBlobBytes {
			return txn.Refuse("BLOB_TOO_LARGE", "blob "+b.Sha256, "the blob has %d bytes; at most %d are stored", len(b.Data), MaxBlobBytes)
		}
		if HashContents(b.Data) != b.Sha256 {
			return txn.Refuse("BLOB_HASH_MISMATCH", "blob "+b.Sha256, "the contents do not have the SHA-256 %s that was announced", b.Sha256)
		}
	}
	if refusal := checkUserBlobs(tx, blobs); refusal != nil {
		return refusal
	}
	for _, b := range blobs {
		CompleteBlob(tx, b.Sha256, b.Data)
	}
	return nil
}

// CompleteBlob stores a verified blob for the command's principal.
func CompleteBlob(tx txn.Tx, sha string, data []byte) {
	uid := tx.Caller().Uid
	known := tx.State.Blob(sha)
	if known == nil {
		tx.State.PutBlob(state.BlobKey{SHA256: sha}, &logv1.BlobRecord{
			Sha256: sha, Data: data, Size: uint64(len(data)), Uids: []uint32{uid}, BeginTime: tx.Now(), Revision: tx.Revision,
		})
		return
	}
	b := state.CopyBlob(known)
	b.BeginTime, b.Revision = tx.Now(), tx.Revision
	if !slices.Contains(b.Uids, uid) && len(b.Uids) < maxBlobUIDs {
		b.Uids = append(slices.Clone(b.Uids), uid)
	}
	tx.State.PutBlob(state.BlobKey{SHA256: sha}, b)
}

// mayUse reports whether the caller may refer to a blob, and through that read it. Any blob may be an environment, so an operator has
// no more right to it than other users.
func mayUse(tx txn.Tx, b *logv1.BlobRecord) bool {
	if tx.State.Level() < level.BoundedSecrets && access.IsOperator(tx.View(), tx.Caller()) {
		return true
	}
	return slices.Contains(b.Uids, tx.Caller().Uid)
}

// OfSpec returns the blobs that a job's specification refers to; some may be "".
func OfSpec(spec *apiv1.JobSpec) []string {
	evaluation := spec.Evaluation.GetJob()
	return []string{spec.ScriptBlob, spec.EnvironmentBlob, evaluation.GetScriptBlob(), evaluation.GetEnvironmentBlob()}
}

// Hold counts one more reference to each blob; "" is skipped.
func Hold(tx txn.Tx, shas ...string) { countBlobs(tx, 1, shas) }

// Release counts one reference less.
func Release(tx txn.Tx, shas ...string) { countBlobs(tx, -1, shas) }

func countBlobs(tx txn.Tx, by int32, shas []string) {
	for _, sha := range shas {
		known := tx.State.Blob(sha)
		if sha == "" || known == nil {
			continue
		}
		b := state.CopyBlob(known)
		b.References = uint32(int64(b.References) + int64(by))
		b.Revision = tx.Revision
		tx.State.PutBlob(state.BlobKey{SHA256: sha}, b)
	}
}

// PutPiece stores a piece of a blob. Each user uploads for himself: knowing a hash gives nobody the contents. A piece that is
// there already is acknowledged again.
func PutPiece(tx txn.Tx, op *logv1.PutBlob) *logv1.Result {
	p := op.GetPiece()
	subject := "blob " + p.GetSha256()
	switch {
	case !bounds.IsSHA256(p.GetSha256()):
		return txn.Refused(txn.Refuse("BLOB_INVALID", subject, "%q is not a SHA-256 in lower-case hexadecimal", p.GetSha256()))
	case p.Size > MaxBlobBytes:
		return txn.Refused(txn.Refuse("BLOB_TOO_LARGE", subject, "the blob has %d bytes; at most %d are stored", p.Size, MaxBlobBytes))
	case len(p.Data) > MaxPieceBytes:
		return txn.Refused(txn.Refuse("BLOB_TOO_LARGE", subject, "the piece has %d bytes; at most %d may come at once", len(p.Data), MaxPieceBytes))
	case p.Offset > p.Size || uint64(len(p.Data)) > p.Size-p.Offset:
		return txn.Refused(txn.Refuse("BLOB_INVALID", subject, "the piece ends behind the blob's size of %d bytes", p.Size))
	}
	uid := tx.Caller().Uid
	if whole := tx.State.Blob(p.Sha256); whole != nil && slices.Contains(whole.Uids, uid) {
		CompleteBlob(tx, p.Sha256, whole.Data) // renews its grace
		return &logv1.Result{Stored: whole.Size}
	}
	key := state.BlobKey{SHA256: p.Sha256, Upload: uint64(uid) + 1}
	upload := tx.State.BlobAt(key)
	if upload == nil {
		takesRoom := true
		if tx.State.Level() >= level.UploadShares {
			if refusal := CheckUploadShare(tx.View(), uid, p); refusal != nil {
				return txn.Refused(refusal)
			}
			takesRoom = uint64(len(p.Data)) < p.Size
		}
		if takesRoom && tx.State.Uploads() >= maxUploads {
			return txn.Refused(txn.Refuse("UPLOADS_TOO_MANY", subject, "%d uploads are unfinished; try again later", maxUploads))
		}
		if refusal := checkUserBytes(tx, p.Size); refusal != nil {
			return txn.Refused(refusal)
		}
		upload = &logv1.BlobRecord{Sha256: p.Sha256, Size: p.Size, Uids: []uint32{uid}, BeginTime: tx.Now()}
	}
	return appendPiece(tx, key, upload, p)
}

func appendPiece(tx txn.Tx, key state.BlobKey, upload *logv1.BlobRecord, p *apiv1.PutBlobRequest) *logv1.Result {
	subject := "blob " + p.Sha256
	stored := uint64(len(upload.Data))
	switch {
	case p.Size != upload.Size:
		return txn.Refused(txn.Refuse("BLOB_INVALID", subject, "the upload was begun with a size of %d bytes, now it is %d", upload.Size, p.Size))
	case p.Offset > stored:
		return txn.Refused(txn.Refuse("BLOB_OFFSET", subject, "%d bytes are stored; continue there, not at %d", stored, p.Offset))
	}
	overlap := min(stored-p.Offset, uint64(len(p.Data)))
	if !bytes.Equal(upload.Data[p.Offset:p.Offset+overlap], p.Data[:overlap]) {
		return txn.Refused(txn.Refuse("BLOB_INVALID", subject, "the piece at %d differs from what is stored there", p.Offset))
	}
	// Appending in place is safe: older records see only their own length, and only the newest is ever appended to.
	data := append(upload.Data, p.Data[overlap:]...)
	if uint64(len(data)) < p.Size {
		next := state.CopyBlob(upload)
		next.Data, next.Revision = data, tx.Revision
		tx.State.PutBlob(key, next)
		return &logv1.Result{Stored: uint64(len(data))}
	}
	tx.State.RemoveBlob(key)
	if HashContents(data) != p.Sha256 {
		return txn.Refused(txn.Refuse("BLOB_HASH_MISMATCH", subject, "the contents do not have the SHA-256 that was announced; upload it again"))
	}
	CompleteBlob(tx, p.Sha256, data)
	return &logv1.Result{Stored: p.Size}
}

// PruneUploads removes unfinished uploads that began before the time asked for.
func PruneUploads(tx txn.Tx, p *logv1.Prune) {
	if p.UploadsBefore == nil {
		return
	}
	var old []state.BlobKey
	for b := range tx.State.Blobs() {
		if !state.BlobComplete(b) && b.BeginTime.GetSeconds() < p.UploadsBefore.Seconds {
			old = append(old, state.BlobKey{SHA256: b.Sha256, Upload: uint64(b.Uids[0]) + 1})
		}
	}
	for _, key := range old {
		tx.State.RemoveBlob(key)
	}
}

// RemoveUnused removes those of some blobs that neither a job nor a submission on its way can need.
func RemoveUnused(tx txn.Tx, hashes []string) {
	for _, sha := range hashes {
		if b := tx.State.Blob(sha); b != nil && b.References == 0 && b.BeginTime.GetSeconds() < tx.Now().Seconds-BlobGraceS {
			tx.State.RemoveBlob(state.BlobKey{SHA256: sha})
		}
	}
}

// Recall stores a blob as if its owner had just uploaded it, so that it outlasts the request that needs it. It fails if
// the contents are neither stored nor given.
func Recall(tx txn.Tx, blob *logv1.ArchivedBlob) (stored bool) {
	next := &logv1.BlobRecord{Sha256: blob.Sha256, Data: blob.Data, Size: uint64(len(blob.Data))}
	if known := tx.State.Blob(blob.Sha256); known != nil {
		next = state.CopyBlob(known)
	} else if HashContents(blob.Data) != blob.Sha256 {
		return false
	}
	next.BeginTime, next.Revision = tx.Now(), tx.Revision
	if !slices.Contains(next.Uids, blob.Uid) && len(next.Uids) < maxBlobUIDs {
		next.Uids = append(slices.Clip(next.Uids), blob.Uid)
	}
	tx.State.PutBlob(state.BlobKey{SHA256: blob.Sha256}, next)
	return true
}

// KeepGenerated stores outputs for one that refers to them, and returns their hash. Nobody uploaded them: they go with their last reference.
func KeepGenerated(tx txn.Tx, data []byte) string {
	if len(data) == 0 {
		return ""
	}
	sha := HashContents(data)
	if tx.State.Blob(sha) == nil {
		tx.State.PutBlob(state.BlobKey{SHA256: sha}, &logv1.BlobRecord{Sha256: sha, Data: data, Size: uint64(len(data)), Revision: tx.Revision})
	}
	Hold(tx, sha)
	return sha
}

// DropGenerated counts one reference less to each, and removes those that nobody refers to or has uploaded: a job may publish every second, and Prune
// would come too late.
func DropGenerated(tx txn.Tx, shas ...string) {
	Release(tx, shas...)
	for _, sha := range shas {
		if b := tx.State.Blob(sha); b != nil && b.References == 0 && b.BeginTime == nil {
			tx.State.RemoveBlob(state.BlobKey{SHA256: sha})
		}
	}
}

// CheckSpec checks that the contents a job refers to are there, small enough, and its user's.
func CheckSpec(tx txn.Tx, spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	if refusal := CheckReference(tx, spec.ScriptBlob, "script", MaxBlobBytes); refusal != nil {
		return refusal
	}
	return CheckReference(tx, spec.EnvironmentBlob, "environment", MaxEnvironmentBytes)
}

// CheckReference refuses a reference to a blob that the caller may not use, or that exceeds limit bytes. "" passes.
func CheckReference(tx txn.Tx, sha, what string, limit uint64) *apiv1.ErrorDetail {
	if sha == "" {
		return nil
	}
	b := tx.State.Blob(sha)
	if b == nil || !mayUse(tx, b) {
		return txn.Refuse("BLOB_UNKNOWN", "blob "+sha, "the contents of the %s are not stored; upload them first", what)
	}
	if b.Size > limit {
		return txn.Refuse("BLOB_TOO_LARGE", "blob "+sha, "the %s has %d bytes; at most %d are allowed", what, b.Size, limit)
	}
	return nil
}
