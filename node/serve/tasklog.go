package serve

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/node/internal/logfile"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/nss"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
)

// Bounds of reads for controllers.
const (
	// maxLogReads and maxLogReadsPerOwner bound the threads that a hung file system can keep.
	maxLogReads         = 32
	maxLogReadsPerOwner = 4
	// logReadTimeout is below the controller's, so that the controller learns the cause.
	logReadTimeout = 4 * time.Second
)

// taskLogService is the TaskLogService.
type taskLogService struct {
	host    Host
	reads   *rpc.Slots
	timeout time.Duration
	// read is readLog, except in tests.
	read func(Stream, *nodev1.ReadTaskLogRequest) (*nodev1.ReadTaskLogResponse, error)
}

func newTaskLogService(host Host) *taskLogService {
	return &taskLogService{host: host, reads: rpc.NewSlots(maxLogReads, maxLogReadsPerOwner), timeout: logReadTimeout, read: readLog}
}

// ReadTaskLog reads from the spool, or from an output file with the rights of the job's owner.
func (s *taskLogService) ReadTaskLog(ctx context.Context, request *nodev1.ReadTaskLogRequest) (*nodev1.ReadTaskLogResponse, error) {
	if request.Owner == nil {
		return nil, rpc.Refuse(connect.CodeInvalidArgument, rpc.ReasonMalformed, "owner", "the request does not name the job's owner")
	}
	stream, err := s.findStream(request)
	if err != nil {
		return nil, err
	}
	if stream.Path == os.DevNull {
		return &nodev1.ReadTaskLogResponse{Path: stream.Path}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	release, err := s.reads.Acquire(rpc.WithPrincipal(ctx, &apiv1.Principal{Uid: request.Owner.Uid}))
	if err != nil {
		return nil, describeLogError(stream, err)
	}
	type outcome struct {
		response *nodev1.ReadTaskLogResponse
		err      error
	}
	done := make(chan outcome, 1)
	go func() { // left behind, with its slot, only while a file system does not answer
		defer release()
		response, err := s.read(stream, request)
		done <- outcome{response, err}
	}()
	select {
	case got := <-done:
		return got.response, describeLogError(stream, got.err)
	case <-ctx.Done():
		return nil, describeLogError(stream, ctx.Err())
	}
}

// findStream prefers what this node knows of the task to the path that the controller has derived.
func (s *taskLogService) findStream(request *nodev1.ReadTaskLogRequest) (Stream, error) {
	step, _ := s.host.Step(request.JobId, request.Attempt, request.StepId)
	for _, task := range step.Tasks {
		if task.Rank != request.Rank || step.Owner.GetUid() != request.Owner.Uid {
			continue
		}
		if request.Stderr {
			return task.Stderr, nil
		}
		return task.Stdout, nil
	}
	if !filepath.IsAbs(request.Path) {
		return Stream{}, rpc.Refuse(connect.CodeNotFound, ReasonStepUnknown, subject(request.JobId, request.StepId), "its spool no longer has the step")
	}
	if own := os.Geteuid(); own != 0 && uint32(own) != request.Owner.Uid {
		return Stream{}, rpc.Refuse(connect.CodeFailedPrecondition, rpc.ReasonLogUnreadable, request.Path,
			"its agent does not run as root, and cannot read as the job's owner")
	}
	return Stream{Path: request.Path}, nil
}

func readLog(stream Stream, request *nodev1.ReadTaskLogRequest) (response *nodev1.ReadTaskLogResponse, err error) {
	if stream.Spool {
		response, err = readPiece(stream.Path, run.SpoolBegin(stream.Path), false, request)
		if errors.Is(err, fs.ErrNotExist) { // the task has not been executed
			return &nodev1.ReadTaskLogResponse{}, nil
		}
		return response, err
	}
	account, err := nss.System.Account(request.Owner.Uid)
	if err != nil && !errors.Is(err, nss.ErrNotFound) { // an unknown user has no supplementary groups
		return nil, err
	}
	owner := rights.User{UID: request.Owner.Uid, GID: request.Owner.Gid, Groups: account.Groups}
	err = owner.Do(func() (err error) {
		response, err = readPiece(stream.Path, 0, request.FollowLink, request)
		return err
	})
	if err != nil {
		return nil, err
	}
	response.Path = stream.Path
	return response, nil
}

func readPiece(path string, begin int64, followLink bool, request *nodev1.ReadTaskLogRequest) (*nodev1.ReadTaskLogResponse, error) {
	file, err := rights.OpenOutput(path, followLink)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	wanted := logfile.Range{Offset: request.Offset, TailLines: request.TailLines, MaxBytes: min(request.MaxBytes, rpc.MaxLogPieceBytes)}
	data, offset, err := logfile.Read(file, begin, info.Size(), wanted)
	if err != nil {
		return nil, err
	}
	return &nodev1.ReadTaskLogResponse{Data: data, Offset: uint64(offset), Size: uint64(info.Size())}, nil
}

// describeLogError returns the refusal for a failed read. The controller puts the node's name and the path in front of the message.
func describeLogError(stream Stream, err error) error {
	unreadable := func(message string) error {
		return rpc.Refuse(connect.CodeFailedPrecondition, rpc.ReasonLogUnreadable, stream.Path, message)
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return rpc.Refuse(connect.CodeNotFound, rpc.ReasonLogMissing, stream.Path, "the file does not exist there")
	case errors.Is(err, fs.ErrPermission):
		return unreadable("the job's owner may not read the file")
	case errors.Is(err, rights.ErrNotRegular):
		return unreadable("it is not a regular file")
	case errors.Is(err, syscall.ELOOP):
		return unreadable("it is a symbolic link; links are followed only for the job's owner, and never through /proc")
	case errors.Is(err, context.DeadlineExceeded):
		return unreadable("the file system does not answer")
	}
	return unreadable(fmt.Sprint(err))
}
