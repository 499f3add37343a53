package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/archive/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/muster/peer/v1/peerv1connect"
	"github.com/muster-hpc/muster/rpc"
)

const (
	// archivePieceBytes bounds one message of an export.
	archivePieceBytes = 1 << 20
	// archiveSilence ends a fetch from a controller that has stopped sending, so that another one is tried.
	archiveSilence = 30 * time.Second
)

// Archive is this controller's history store. *archive.Keeper is one; its documentation says what the methods do.
type Archive interface {
	Store(context.Context, *fsm.View) (*store.Store, error)
	Status(ctx context.Context, view *fsm.View, awaitBatch int64) int64
	Export(ctx context.Context, view *fsm.View, afterBatch int64, w io.Writer) error
}

// archiveService is peerv1connect.ArchiveServiceHandler. Both calls take a linearizable view: a controller that has yet to learn of
// a restore would answer for a history that the cluster has left.
type archiveService struct{ *Server }

// GetArchiveStatus says what this controller's store holds.
func (s archiveService) GetArchiveStatus(ctx context.Context, request *peerv1.GetArchiveStatusRequest) (*peerv1.GetArchiveStatusResponse, error) {
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	response := &peerv1.GetArchiveStatusResponse{MemberId: s.replica.ID()}
	if s.archive != nil {
		response.CompleteThrough = s.archive.Status(ctx, view, request.AwaitBatch)
	}
	return response, nil
}

// FetchArchive streams an export to a controller that is a member.
func (s archiveService) FetchArchive(ctx context.Context, request *peerv1.FetchArchiveRequest,
	stream peerv1connect.ArchiveServiceFetchArchiveServerStream) error {
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return err
	}
	caller := rpc.PrincipalOf(ctx)
	if !slices.ContainsFunc(s.core.Members(view), func(m *apiv1.Member) bool { return m.Name == caller.Name }) {
		return rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonNotAllowed, rpc.Caller(caller),
			fmt.Sprintf("controller %s is not a member of the cluster, and only members get its history", caller.Name))
	}
	if s.archive == nil {
		return s.archived.Translate(errors.New("it was built without a history store"))
	}
	return s.archived.Translate(s.archive.Export(ctx, view, request.AfterBatch, archiveSender{stream, s.core.Serving}))
}

// archiveSender sends until the controller shuts down.
type archiveSender struct {
	stream  peerv1connect.ArchiveServiceFetchArchiveServerStream
	serving context.Context
}

func (w archiveSender) Write(data []byte) (int, error) {
	for piece := range slices.Chunk(data, archivePieceBytes) {
		if err := w.serving.Err(); err != nil {
			return 0, err
		}
		if err := w.stream.Send(&peerv1.FetchArchiveResponse{Data: piece}); err != nil {
			return 0, err
		}
	}
	return len(data), nil
}

// ProposeAsLeader has a command of this controller applied. It fails on a follower.
func (s *Server) ProposeAsLeader(ctx context.Context, command *logv1.Command) (*logv1.Result, error) {
	command.Principal = s.core.Principal()
	return s.core.Apply(ctx, command)
}

// ArchiveStatus asks a member through which batch its history store is complete.
func (s *Server) ArchiveStatus(ctx context.Context, member string, awaitBatch int64) (int64, error) {
	service, err := s.archiveOf(member)
	if err != nil {
		return 0, err
	}
	status, err := service.GetArchiveStatus(ctx, &peerv1.GetArchiveStatusRequest{AwaitBatch: awaitBatch})
	if err != nil {
		return 0, err
	}
	if status.MemberId != member {
		return 0, fmt.Errorf("member %s answers at the address of member %s", status.MemberId, member)
	}
	return status.CompleteThrough, nil
}

// FetchArchive opens an export of a member's history store.
func (s *Server) FetchArchive(ctx context.Context, member string, afterBatch int64) (io.ReadCloser, error) {
	service, err := s.archiveOf(member)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	silence := time.AfterFunc(archiveSilence, cancel)
	defer silence.Stop()
	stream, err := service.FetchArchive(ctx, &peerv1.FetchArchiveRequest{AfterBatch: afterBatch})
	if err != nil {
		cancel()
		return nil, err
	}
	return &archiveReceiver{stream: stream, silence: silence, cancel: cancel}, nil
}

func (s *Server) archiveOf(member string) (peerv1connect.ArchiveServiceClient, error) {
	address := s.peers.AddressOf(member)
	if address == "" {
		return nil, fmt.Errorf("member %s has not announced its address", member)
	}
	return peerv1connect.NewArchiveServiceClient(s.peers.Client.Peer(address)), nil
}

type archiveReceiver struct {
	stream  peerv1connect.ArchiveServiceFetchArchiveClientStream
	silence *time.Timer
	cancel  context.CancelFunc
	unread  []byte
}

func (r *archiveReceiver) Read(p []byte) (int, error) {
	for len(r.unread) == 0 {
		r.silence.Reset(archiveSilence)
		piece, err := r.stream.Receive()
		r.silence.Stop()
		if err != nil {
			return 0, err
		}
		r.unread = piece.Data
	}
	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

func (r *archiveReceiver) Close() error {
	r.cancel()
	return r.stream.Close()
}
