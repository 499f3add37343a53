package rpc

import (
	"strconv"
	"strings"
)

// LineageHeader carries a Lineage in requests to controllers, and in their responses to each other.
const LineageHeader = "Muster-Restored"

// ReasonSuperseded refuses a call to or from a controller that a restore has replaced.
const ReasonSuperseded = "SUPERSEDED"

// Lineage says which restore of a cluster the sender knows of.
type Lineage struct {
	// Incarnation is the one that the last restore began; 0 if there was none.
	Incarnation uint64
	// ClusterID is empty from commands, and from controllers that have no state yet.
	ClusterID string
}

// String is the header's value.
func (l Lineage) String() string {
	return strings.TrimSpace(strconv.FormatUint(l.Incarnation, 10) + " " + l.ClusterID)
}

// ParseLineage reads the header's value; false if it is missing or malformed.
func ParseLineage(value string) (Lineage, bool) {
	number, cluster, _ := strings.Cut(value, " ")
	incarnation, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		return Lineage{}, false
	}
	return Lineage{Incarnation: incarnation, ClusterID: cluster}, true
}
