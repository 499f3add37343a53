package node

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/node/internal/protofile"
	"github.com/muster-hpc/muster/ops/host/nss"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// hostAccessFile in the agent's directory holds an apiv1.HostAccess, so that an agent that restarts without controllers believes
// no more hosts than before.
const hostAccessFile = "host-access"

// firstUserGID is where distributions begin the groups of users. Lower ones, such as disk, can lead to root.
const firstUserGID = 1000

// hostAccess is what the controllers last said about other hosts. Any goroutine may read it.
type hostAccess struct {
	path    string
	log     *slog.Logger
	current atomic.Pointer[apiv1.HostAccess]
	// asOf is when the controllers sent current, by their clock. The file has it as its modification time.
	asOf atomic.Pointer[time.Time]
}

func loadHostAccess(dir string, log *slog.Logger) *hostAccess {
	h := &hostAccess{path: filepath.Join(dir, hostAccessFile), log: log}
	saved := new(apiv1.HostAccess)
	if protofile.Read(h.path, saved) == nil { // otherwise the first Sync brings it
		h.current.Store(saved)
	}
	asOf := time.Now()
	if info, err := os.Stat(h.path); err == nil {
		asOf = info.ModTime()
	}
	h.asOf.Store(&asOf)
	return h
}

func (h *hostAccess) version() uint64 { return h.current.Load().GetVersion() }

// update takes the rules from a Sync's response, if it has any. Agent.mu is held.
func (h *hostAccess) update(access *apiv1.HostAccess, asOf time.Time) {
	if access == nil || access.Version == h.version() {
		return
	}
	h.asOf.Store(&asOf)
	h.current.Store(access)
	err := protofile.Write(h.path, access)
	if err == nil {
		err = os.Chtimes(h.path, asOf, asOf)
	}
	if err != nil {
		h.log.Warn("cannot save which hosts are trusted or removed; a restarted agent would use the previous list until its first Sync", "err", err)
	}
}

// HostAccess returns which hosts are trusted or removed; nil if the controllers have named none. The caller must not change it.
func (a *Agent) HostAccess() *apiv1.HostAccess { return a.hostAccess.current.Load() }

// HostAccessTime returns when the controllers sent the rules of HostAccess.
func (a *Agent) HostAccessTime() time.Time { return *a.hostAccess.asOf.Load() }

// JobHasNode reports whether this node knows the named node as one of a job's, in the latest attempt that was here.
func (a *Agent) JobHasNode(job uint32, node string) bool {
	names, err := notation.Expand(a.latestOrder(job).GetNodeList())
	return err == nil && slices.Contains(names, node)
}

func (a *Agent) latestOrder(job uint32) *nodev1.DesiredAttempt {
	a.mu.Lock()
	defer a.mu.Unlock()
	var latest *nodev1.DesiredAttempt
	consider := func(order *nodev1.DesiredAttempt) {
		if order.GetJob().GetId() == job && (latest == nil || CompareFences(order.GetFence(), latest.GetFence()) > 0) {
			latest = order
		}
	}
	for _, order := range a.control.desired {
		consider(order)
	}
	for _, at := range a.attempts {
		for _, s := range at.steps {
			consider(s.record.GetOrder())
		}
	}
	return latest
}

// checkOwnerOnTrustedNode refuses an owner whose name or group does not go with the uid. An untrusted host can claim any of them,
// and a process on a trusted node could turn them into an operator's rights, or into root's.
func (a *Agent) checkOwnerOnTrustedNode(owner *apiv1.JobOwner) error {
	access := a.HostAccess()
	isTrusted := access.GetRequireTrust() && slices.Contains(access.TrustedHosts, a.cfg.Spec.GetName())
	if !isTrusted || owner.GetUid() == 0 {
		return nil
	}
	var known *nss.Account
	if found, err := nss.System.Account(owner.GetUid()); err == nil {
		known = &found
	}
	if mismatch := findOwnerMismatch(owner, known, access.OperatorUsers); mismatch != "" {
		return &prepareError{usersFault: true, sentence: fmt.Sprintf(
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
