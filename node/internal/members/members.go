// Package members writes $MUSTER_MEMBERS_FILE, from which the tasks of a job with replica groups learn that its nodes have changed.
package members

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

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

// Encode returns the file's contents for the order of a job with groups.
func Encode(order *nodev1.DesiredAttempt) ([]byte, error) {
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
		content.LastChange = &change{Node: last.Node, Cause: strings.ToLower(strings.TrimPrefix(last.Cause.String(), "CAUSE_")), Replacement: last.Replacement}
	}
	data, err := json.Marshal(content)
	return append(data, '\n'), err
}
