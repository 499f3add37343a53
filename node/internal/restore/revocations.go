package restore

import (
	"slices"

	"github.com/muster-hpc/muster/node/internal/membership"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// formerAccess is what the node knew of hosts, operators and admins when it noticed a restore.
type formerAccess struct {
	rules *apiv1.HostAccess
	// revision is the last one that the node had heard of; nil if it has noticed no restore.
	revision *apiv1.Revision
}

// lostRevocations returns what the restored rules grant and the former ones did not; nil if the node has heard nothing of the history
// that the restore has lost.
func (f formerAccess) lostRevocations(restore *logv1.Restore, restored *apiv1.HostAccess) *logv1.LostRevocations {
	if f.revision == nil || membership.CompareRevisions(f.revision, restore.StateRevision) <= 0 {
		return nil
	}
	lost := &logv1.LostRevocations{
		RequireTrust:   f.rules.GetRequireTrust() && !restored.GetRequireTrust(),
		UntrustedHosts: without(restored.GetTrustedHosts(), f.rules.GetTrustedHosts()),
		OperatorUsers:  without(restored.GetOperatorUsers(), f.rules.GetOperatorUsers()),
		AdminUids:      without(restored.GetAdminUids(), f.rules.GetAdminUids()),
	}
	successorKeys := map[string]string{}
	for _, host := range restored.GetRevokedHosts() {
		successorKeys[host.Name] = host.AgentKey
	}
	for _, host := range f.rules.GetRevokedHosts() {
		if key, isListed := successorKeys[host.Name]; !isListed || key != host.AgentKey {
			lost.RevokedHosts = append(lost.RevokedHosts, host)
		}
	}
	return lost
}

// without returns the items of a list that a sorted one lacks.
func without[T string | uint32](list, sorted []T) []T {
	return slices.DeleteFunc(slices.Clone(list), func(item T) bool {
		_, found := slices.BinarySearch(sorted, item)
		return found
	})
}
