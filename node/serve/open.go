package serve

import (
	"errors"
	"os"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/host/nss"
)

// open opens a file of output for reading. The agent's own spool is opened as it is; a file that the user named is
// opened with the user's rights. Only regular files are read; /dev/null and the like are empty.
func open(stream Stream, owner *apiv1.JobOwner) (*os.File, error) {
	if stream.Spool || os.Geteuid() != 0 {
		return rights.OpenRegular(stream.Path)
	}
	account, err := nss.System.Account(owner.GetUid())
	if err != nil && !errors.Is(err, nss.ErrNotFound) { // an unknown user has no supplementary groups
		return nil, err
	}
	return rights.User{UID: owner.GetUid(), GID: owner.GetGid(), Groups: account.Groups}.Open(stream.Path)
}
