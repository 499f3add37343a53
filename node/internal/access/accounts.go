package access

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"

	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/host/nss"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Account is as whom a step's tasks run.
type Account struct {
	rights.User
	Home string
	// Record is nil for an unknown user.
	Record *nodev1.UserRecord
}

// Accounts finds the accounts of jobs' owners on one node.
type Accounts struct {
	Node  string
	Hosts *Hosts
	// Storage is told when the name service fails.
	Storage *storage.Monitor
}

// Find is FindAccount with a failed lookup turned into a fault of the node.
func (a Accounts) Find(owner *apiv1.JobOwner) (Account, error) {
	who, err := FindAccount(owner)
	if err == nil {
		err = a.checkOwnerOnTrustedNode(owner)
	}
	if refused := (*outcome.PrepareError)(nil); err == nil || errors.As(err, &refused) {
		return who, err
	}
	return who, a.Storage.NameServiceFault(owner.GetUid(), err, func() bool {
		_, err := FindAccount(owner)
		return err == nil
	})
}

// User is whose rights count for files of a job. It may wait for the name service.
func (a Accounts) User(owner *apiv1.JobOwner) (rights.User, error) {
	who, err := a.Find(owner)
	return who.User, err
}

// firstUserGID is where distributions begin the groups of users. Lower ones, such as disk, can lead to root.
const firstUserGID = 1000

// checkOwnerOnTrustedNode refuses an owner whose name or group does not go with the uid. An untrusted host can claim any of them,
// and a process on a trusted node could turn them into an operator's rights, or into root's.
func (a Accounts) checkOwnerOnTrustedNode(owner *apiv1.JobOwner) error {
	rules := a.Hosts.Rules()
	isTrusted := rules.GetRequireTrust() && slices.Contains(rules.TrustedHosts, a.Node)
	if !isTrusted || owner.GetUid() == 0 {
		return nil
	}
	var known *nss.Account
	if found, err := nss.System.Account(owner.GetUid()); err == nil {
		known = &found
	}
	if mismatch := findOwnerMismatch(owner, known, rules.OperatorUsers); mismatch != "" {
		return &outcome.PrepareError{IsUsersFault: true, Message: fmt.Sprintf(
			"the node is trusted and does not run this job of uid %d: %s; make the accounts agree, or exclude the node", owner.GetUid(), mismatch)}
	}
	return nil
}

// findOwnerMismatch compares a job's owner with the node's account for that uid, which is nil if there is none.
func findOwnerMismatch(owner *apiv1.JobOwner, known *nss.Account, operators []string) string {
	if known == nil {
		if owner.GetGid() < firstUserGID {
			return fmt.Sprintf("the user is unknown here, and %d is a system group", owner.GetGid())
		}
		return ""
	}
	if known.Name != owner.GetUser() && slices.Contains(operators, known.Name) {
		return fmt.Sprintf("it was submitted as %s, but here that uid is the operator %s", owner.GetUser(), known.Name)
	}
	if owner.GetGid() != known.GID && !slices.Contains(known.Groups, owner.GetGid()) {
		return fmt.Sprintf("%s is not in group %d here", known.Name, owner.GetGid())
	}
	return ""
}

// FindAccount returns the account of a job's owner. It may wait for the name service.
//
// An unknown user runs by number, with the group of the submission only. But if the submit host knew the user and this node uses
// a directory, the directory is taken to be unreachable: tasks must not run without their groups.
func FindAccount(owner *apiv1.JobOwner) (Account, error) {
	if me := os.Geteuid(); me != 0 && uint32(me) != owner.GetUid() {
		return Account{}, &outcome.PrepareError{IsUsersFault: true, Message: fmt.Sprintf(
			"the agent runs as user %d without root and cannot run work of user %d (%s)", me, owner.GetUid(), owner.GetUser())}
	}
	found, err := nss.System.Account(owner.GetUid())
	if err == nil {
		record := &nodev1.UserRecord{Name: found.Name, Gid: found.GID, Home: found.Home, Groups: found.Groups}
		return Account{User: rights.User{UID: owner.GetUid(), GID: owner.GetGid(), Groups: found.Groups}, Home: found.Home, Record: record}, nil
	}
	knownAtSubmission := owner.GetUser() != "" && owner.GetUser() != strconv.FormatUint(uint64(owner.GetUid()), 10)
	shouldBeKnown := knownAtSubmission && nss.System.HasDirectory()
	if errors.Is(err, nss.ErrNotFound) && !shouldBeKnown {
		return Account{User: rights.User{UID: owner.GetUid(), GID: owner.GetGid()}, Home: "/"}, nil
	}
	return Account{}, fmt.Errorf("cannot look up %s and the user's groups (%w); check the node's connection to the directory", owner.GetUser(), err)
}

// RestoreAccount lets an adopted job start further steps while the directory is down. path is the record's file.
func RestoreAccount(record *nodev1.StepRecord, path string) {
	file, err := os.Stat(path)
	if user := record.GetUser(); user != nil && err == nil {
		uid := record.GetOrder().GetJob().GetOwner().GetUid()
		nss.System.Restore(nss.User{Name: user.GetName(), UID: uid, GID: user.GetGid(), Home: user.GetHome()}, user.GetGroups(), file.ModTime())
	}
}
