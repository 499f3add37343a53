// Package members writes $MUSTER_MEMBERS_FILE, from which tasks learn of changes in their job's replica groups or roles.
package members

import (
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// file is the format that docs/reference/job-environment.md describes.
type file struct {
	Generation uint32  `json:"generation"`
	Groups     []group `json:"groups"`
	LastChange *change `json:"last_change,omitempty"`
}

type group struct {
	Group int `json:"group"`
	// Nodes is in rank order, with "" for a vacant slot.
	Nodes    []string `json:"nodes"`
	Complete bool     `json:"complete"`
}

type change struct {
	Node        string `json:"node"`
	Cause       string `json:"cause"`
	Replacement string `json:"replacement,omitempty"`
}

// IsWanted reports whether a job has a members file.
func IsWanted(spec *apiv1.JobSpec) bool {
	return spec.GetRecovery().GetGroupSize() > 0 || len(spec.GetRoles()) > 0
}

// AreEqual reports whether two orders of an attempt give the same file.
func AreEqual(a, b *nodev1.DesiredAttempt) bool {
	isSameRole := func(x, y *apiv1.RoleStatus) bool { return proto.Equal(x, y) }
	isSameGeneration := a.GetGeneration() == b.GetGeneration() && a.GetRolesGeneration() == b.GetRolesGeneration()
	return a == b || isSameGeneration && slices.EqualFunc(a.GetRoles(), b.GetRoles(), isSameRole)
}

// Encode returns the file's contents.
func Encode(order *nodev1.DesiredAttempt) ([]byte, error) {
	if len(order.GetJob().GetSpec().GetRoles()) > 0 {
		return encode(describeRoles(order))
	}
	nodes, err := notation.Expand(order.GetNodeList())
	if err != nil {
		return nil, fmt.Errorf("read the job's node list: %w", err)
	}
	for _, slot := range order.GetVacantSlots() {
		if int(slot) < len(nodes) {
			nodes[slot] = ""
		}
	}
	content := file{Generation: order.GetGeneration()}
	for names := range slices.Chunk(nodes, int(max(1, order.GetJob().GetSpec().GetRecovery().GetGroupSize()))) {
		content.Groups = append(content.Groups, group{Group: len(content.Groups), Nodes: names, Complete: !slices.Contains(names, "")})
	}
	if last := order.GetLastChange(); last != nil {
		content.LastChange = &change{Node: last.Node, Cause: notation.EnumWord(last.Cause), Replacement: last.Replacement}
	}
	return encode(content)
}

func encode(content any) ([]byte, error) {
	data, err := json.Marshal(content)
	return append(data, '\n'), err
}
