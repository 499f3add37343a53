package server

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/ops/nss"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
)

// checkRole makes the check of roles that Apply makes only from level.Roles. A refusal is confirmed on the newest state.
func (s *Server) checkRole(ctx context.Context, command *logv1.Command) error {
	view := s.replica.View()
	if view.Level() >= level.Roles || fsm.CheckRole(view, command) == nil {
		return nil
	}
	view, err := s.view(ctx, nil)
	if err != nil {
		return err
	}
	return rpc.FromDetail(fsm.CheckRole(view, command))
}

// admitPiece makes the check of upload shares that Apply makes only from level.UploadShares. The user's other pieces wait until
// done is called, so that concurrent calls cannot all pass on the same count.
func (s *Server) admitPiece(ctx context.Context, uid uint32, piece *apiv1.PutBlobRequest) (done func(), err error) {
	if s.replica.View().Level() >= level.UploadShares {
		return func() {}, nil
	}
	done, err = s.uploads.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	view, err := s.view(ctx, nil)
	if err == nil {
		err = rpc.FromDetail(fsm.CheckUploadShare(view, uid, piece))
	}
	if err != nil {
		done()
		return nil, err
	}
	return done, nil
}

// unknownUsers warns of users of a reservation whom this controller's name service does not know.
func unknownUsers(users []string) []string {
	var unknown []string
	for _, name := range users[:min(len(users), maxUserLookups)] {
		_, err := nss.System.UserByName(name)
		if errors.Is(err, nss.ErrNotFound) {
			unknown = append(unknown, name)
		} else if err != nil {
			break // the directory is unavailable; each further lookup would wait as long
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the controller knows no user named %s; names are case-sensitive", strings.Join(unknown, ", "))}
}

// maxUserLookups bounds the users of a reservation that are looked up. Each lookup may query a directory.
const maxUserLookups = 100
