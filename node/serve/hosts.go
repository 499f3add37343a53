package serve

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
)

// certificateBackdate is how long before its issue a certificate is valid. It mirrors pki.IssueTime, which the agent may not import.
const certificateBackdate = 5 * time.Minute

// HostDirectory is implemented by a Host that knows which other hosts are trusted or removed. Without it every host is believed.
type HostDirectory interface {
	// HostAccess returns the rules, with their lists sorted by name; nil if there are none.
	HostAccess() *apiv1.HostAccess
	// HostAccessTime returns when the controllers sent the rules.
	HostAccessTime() time.Time
	// JobHasNode reports whether the named node is one of a job's.
	JobHasNode(job uint32, node string) bool
}

// hostRules is rpc.HostRules by what the controllers last told the agent. It mirrors fsm.CheckCertificate and fsm.CheckJobHost.
type hostRules struct{ host Host }

func (r hostRules) access() *apiv1.HostAccess {
	if directory, ok := r.host.(HostDirectory); ok {
		return directory.HostAccess()
	}
	return nil
}

func (r hostRules) CheckCredential(_ context.Context, credential rpc.Credential) error {
	revoked := r.access().GetRevokedHosts()
	i, listed := slices.BinarySearchFunc(revoked, credential.Name, func(h *apiv1.RevokedHost, name string) int {
		return strings.Compare(h.Name, name)
	})
	if !listed || revoked[i].AgentKey == credential.Key {
		return nil
	}
	if credential.Role == rpc.RoleController && (revoked[i].AgentKey != "" || r.isNewerThanRules(credential)) {
		return nil // controllers' keys are not listed, and the one that has the name now must be able to announce itself
	}
	return rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonHostRemoved, "host "+credential.Name, fmt.Sprintf(
		"host %s was removed from the cluster and its certificate is revoked; to add it again, run `muster join` on it with a new token", credential.Name))
}

// isNewerThanRules reports whether a certificate was issued after the agent was told of the removals, as a restored controller's is.
// A removed host cannot renew its own.
func (r hostRules) isNewerThanRules(credential rpc.Credential) bool {
	directory, ok := r.host.(HostDirectory)
	return ok && credential.NotBefore.Add(certificateBackdate).After(directory.HostAccessTime())
}

func (r hostRules) isRevoked(ctx context.Context, certificate *x509.Certificate) bool {
	credential, err := rpc.CredentialOf(certificate)
	return err != nil || r.CheckCredential(ctx, credential) != nil
}

func (r hostRules) CheckOperatorHost(caller *apiv1.Principal) error {
	if r.isUntrusted(caller.GetVouchedBy()) && r.isOperatorAccount(caller.Uid, caller.Name) {
		return refuseUntrustedHost(caller, "it may not act for "+caller.Name+", who is an operator or admin")
	}
	return nil
}

func (r hostRules) isUntrusted(host string) bool {
	access := r.access()
	if host == "" || !access.GetRequireTrust() {
		return false
	}
	_, trusted := slices.BinarySearch(access.TrustedHosts, host)
	return !trusted
}

func (r hostRules) isOperatorAccount(uid uint32, name string) bool {
	isAdmin := uid == 0 || slices.Contains(r.host.Settings().GetOperatorUids(), uid)
	return isAdmin || slices.Contains(r.access().GetOperatorUsers(), name)
}

// isConfinedOwner reports whether a job's owner is an operator or admin who calls from an untrusted host.
func (r hostRules) isConfinedOwner(caller *apiv1.Principal, owner *apiv1.JobOwner) bool {
	if !r.isUntrusted(caller.GetVouchedBy()) {
		return false
	}
	return r.isOperatorAccount(caller.Uid, caller.Name) || r.isOperatorAccount(owner.GetUid(), owner.GetUser())
}

// checkOwnerReads lets an untrusted host reach a job of an operator or admin only if it is one of the job's nodes.
func (r hostRules) checkOwnerReads(caller *apiv1.Principal, job uint32, owner *apiv1.JobOwner) error {
	if !r.isConfinedOwner(caller, owner) {
		return nil
	}
	if directory, ok := r.host.(HostDirectory); ok && directory.JobHasNode(job, caller.VouchedBy) {
		return nil
	}
	return refuseUntrustedHost(caller, "it may act on a job of an operator or admin only if it is one of that job's nodes")
}

// checkOwnerWrites also keeps an untrusted host from sending input or files to an operator's job on a trusted node.
func (r hostRules) checkOwnerWrites(caller *apiv1.Principal, job uint32, owner *apiv1.JobOwner) error {
	if !r.isConfinedOwner(caller, owner) {
		return nil
	}
	if self := r.host.Status().GetNode(); !r.isUntrusted(self) {
		return refuseUntrustedHost(caller, "it may not write to a job of an operator or admin on the trusted node "+self)
	}
	return r.checkOwnerReads(caller, job, owner)
}

func refuseUntrustedHost(caller *apiv1.Principal, consequence string) error {
	return rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonHostNotTrusted, "host "+caller.VouchedBy, fmt.Sprintf(
		"host %s is not trusted, so %s; use a trusted host, such as a controller, or run `muster hosts trust %s` there",
		caller.VouchedBy, consequence, caller.VouchedBy))
}
