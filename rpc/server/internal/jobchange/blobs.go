package jobchange

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
)

func blobOf(content []byte) *logv1.BlobContent {
	hash := sha256.Sum256(content)
	return &logv1.BlobContent{Sha256: hex.EncodeToString(hash[:]), Data: content}
}

// heldBlobs are the distinct scripts and environments of one request that are still to be stored.
type heldBlobs struct {
	list  []*logv1.BlobContent
	bytes int
}

// holdBlobs keeps a request within the memory that it can be charged for, although each of its jobs may get a copy of an upload.
// Equal copies are shared. When the different ones exceed the size of a request, they are uploaded at once and lose their Data.
func (s *Service) holdBlobs(ctx context.Context, held *heldBlobs, principal *apiv1.Principal, sub *submission) error {
	if sub.refusal != nil {
		sub.spec, sub.blobs = nil, nil
	}
	for i, blob := range sub.blobs {
		if known := slices.IndexFunc(held.list, func(b *logv1.BlobContent) bool { return b.Sha256 == blob.Sha256 }); known >= 0 {
			sub.blobs[i] = held.list[known]
			continue
		}
		held.list = append(held.list, blob)
		held.bytes += len(blob.Data)
	}
	if held.bytes <= rpc.MaxRequestBytes {
		return nil
	}
	if err := s.putBlobs(ctx, principal, held.list); err != nil {
		return err
	}
	for _, blob := range held.list {
		blob.Data = nil
	}
	*held = heldBlobs{}
	return nil
}

// putBlobs stores blobs piece by piece, before the command that refers to them.
func (s *Service) putBlobs(ctx context.Context, principal *apiv1.Principal, blobs []*logv1.BlobContent) error {
	for _, blob := range blobs {
		if view := s.core.Replica.View(); view.Blob(blob.Sha256) != nil && slices.Contains(view.Blob(blob.Sha256).Uids, principal.Uid) {
			continue // it is there, and it is known that this user has it
		}
		size := uint64(len(blob.Data))
		for offset := uint64(0); offset < size; {
			end := min(offset+rpc.MaxBlobPieceBytes, size)
			stored, err := s.PutPiece(ctx, principal, &apiv1.PutBlobRequest{
				Sha256: blob.Sha256, Size: size, Offset: offset, Data: blob.Data[offset:end]})
			if err != nil {
				return err
			}
			if stored < end {
				return rpc.Refuse(connect.CodeAborted, "UPLOAD_INTERRUPTED", blob.Sha256, fmt.Sprintf(
					"the upload of a script or environment stopped at %d of %d bytes; repeat the request", stored, size))
			}
			offset = stored
		}
	}
	return nil
}

// PutPiece stores one piece and returns how much is there. Storing it again does no harm.
func (s *Service) PutPiece(ctx context.Context, principal *apiv1.Principal, piece *apiv1.PutBlobRequest) (uint64, error) {
	result, err := s.core.Commit(ctx, &logv1.Command{Principal: principal,
		Op: &logv1.Command_PutBlob{PutBlob: &logv1.PutBlob{Piece: piece}}}, true)
	if err != nil {
		return 0, err
	}
	return result.Stored, nil
}

// resubmittedBlob returns the contents of a blob that a submission names by hash, if only archived jobs of the caller refer to it.
func (s *Service) resubmittedBlob(ctx context.Context, view *fsm.View, sha string) ([]byte, error) {
	if sha == "" || view.Blob(sha) != nil {
		return nil, nil
	}
	blob, err := s.archived.FindBlob(ctx, view, sha)
	if slices.Contains(blob.GetUids(), rpc.PrincipalOf(ctx).Uid) {
		return blob.GetData(), err
	}
	return nil, err
}
