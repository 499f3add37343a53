package image

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/ops/host/mounts"
	"github.com/muster-hpc/muster/proto/imageref"
)

// progressInterval limits how often a phase reports its progress.
const progressInterval = 250 * time.Millisecond

// session is one conversation with the agent.
type session struct {
	request   imagespec.Request
	reference imageref.Reference
	space     *space

	mu           sync.Mutex
	events       *json.Encoder
	lastPhase    imagespec.Phase
	lastReported time.Time
}

// serve reads a request, and answers with the result of work or with its failure. It makes the job's environment the process's own.
func serve(in io.Reader, out io.Writer, work func(*session, context.Context) (imagespec.Event, error)) error {
	s := &session{events: json.NewEncoder(out)}
	messages := json.NewDecoder(in)
	if err := messages.Decode(&s.request); err != nil {
		return fmt.Errorf("read the agent's request: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	grants := make(chan imagespec.Grant, 1)
	// This goroutine ends with the process, or when the agent is gone.
	go func() {
		defer cancel()
		for grant := (imagespec.Grant{}); messages.Decode(&grant) == nil; {
			grants <- grant
		}
	}()
	s.space = &space{ask: func(total int64) (int64, error) {
		if err := s.send(imagespec.Event{NeedBytes: total}); err != nil {
			return 0, err
		}
		select {
		case grant := <-grants:
			return grant.Bytes, nil
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}}

	syscall.Umask(0o022)
	for _, entry := range s.request.Env {
		name, value, _ := strings.Cut(entry, "=")
		_ = os.Setenv(name, value) // fails only for a name that no program could look up
	}
	var err error
	if s.reference, err = imageref.Parse(s.request.Reference); err != nil {
		return s.send(imagespec.Event{Failure: &imagespec.Failure{Cause: imagespec.CauseInvalid, Message: err.Error()}})
	}
	result, err := work(s, ctx)
	if err != nil {
		result = imagespec.Event{Failure: classify(err)}
	}
	return s.send(result)
}

func (s *session) send(event imagespec.Event) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.events.Encode(event)
}

func (s *session) report(progress imagespec.Progress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if progress.Phase == s.lastPhase && time.Since(s.lastReported) < progressInterval {
		return
	}
	s.lastPhase, s.lastReported = progress.Phase, time.Now()
	_ = s.events.Encode(imagespec.Event{Progress: &progress}) // If the agent is gone, the context ends.
}

// classify finds the cause of an error. Errors of the image and the registry come with theirs.
func classify(err error) *imagespec.Failure {
	if failure, ok := errors.AsType[*imagespec.Failure](err); ok {
		return failure
	}
	if isDiskFull(err) {
		return &imagespec.Failure{Cause: imagespec.CauseCacheFull, Message: "the disk of the node's image cache is full; use a smaller image, or ask an administrator to free space"}
	}
	return &imagespec.Failure{Cause: imagespec.CauseOther, Message: err.Error(), Temporary: mounts.IsOutage(err)}
}

func isDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// blameImage attributes an error of unpacking to the image, unless the disk failed.
func blameImage(err error) error {
	isDiskError := isDiskFull(err) || errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EROFS)
	if err == nil || isDiskError {
		return err
	}
	return imagespec.Failf(imagespec.CauseInvalid, "cannot unpack the image: %v; build the image again", err)
}

// blamePath explains why the user cannot open the path of an image.
func blamePath(err error) error {
	_, isClassified := errors.AsType[*imagespec.Failure](err)
	switch {
	case isClassified, mounts.IsOutage(err):
		return err
	case errors.Is(err, fs.ErrPermission):
		return imagespec.Failf(imagespec.CauseCredentials, "%v; make the image readable to the job's user", err)
	default:
		return imagespec.Failf(imagespec.CauseNotFound, "%v; the path must exist on every node of the job", err)
	}
}
