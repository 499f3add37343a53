package node

import (
	"errors"
	"fmt"
	"os"
	"strconv"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/ops/host/nss"
)

// account is as whom a step's tasks run.
type account struct {
	uid, gid uint32
	groups   []uint32
	home     string
	// record is nil for an unknown user.
	record *nodev1.UserRecord
}

// findAccount returns the account of a job's owner. It may wait for the name service, so Agent.mu must not be held.
//
// An unknown user runs by number, with the group of the submission only. But if the submit host knew the user and this node uses
// a directory, the directory is taken to be unreachable: tasks must not run without their groups.
func findAccount(owner *apiv1.JobOwner) (account, error) {
	if me := os.Geteuid(); me != 0 && uint32(me) != owner.GetUid() {
		return account{}, &prepareError{usersFault: true, sentence: fmt.Sprintf(
			"the agent runs as user %d without root and cannot run work of user %d (%s)", me, owner.GetUid(), owner.GetUser())}
	}
	found, err := nss.System.Account(owner.GetUid())
	if err == nil {
		record := &nodev1.UserRecord{Name: found.Name, Gid: found.GID, Home: found.Home, Groups: found.Groups}
		return account{uid: owner.GetUid(), gid: owner.GetGid(), groups: found.Groups, home: found.Home, record: record}, nil
	}
	knownAtSubmission := owner.GetUser() != "" && owner.GetUser() != strconv.FormatUint(uint64(owner.GetUid()), 10)
	shouldBeKnown := knownAtSubmission && nss.System.HasDirectory()
	if errors.Is(err, nss.ErrNotFound) && !shouldBeKnown {
		return account{uid: owner.GetUid(), gid: owner.GetGid(), home: "/"}, nil
	}
	return account{}, fmt.Errorf("cannot look up %s and the user's groups (%w); check the node's connection to the directory", owner.GetUser(), err)
}

// restoreAccount lets an adopted job start further steps while the directory is down. path is the record's file.
func restoreAccount(record *nodev1.StepRecord, path string) {
	file, err := os.Stat(path)
	if user := record.GetUser(); user != nil && err == nil {
		uid := record.GetOrder().GetJob().GetOwner().GetUid()
		nss.System.Restore(nss.User{Name: user.GetName(), UID: uid, GID: user.GetGid(), Home: user.GetHome()}, user.GetGroups(), file.ModTime())
	}
}
