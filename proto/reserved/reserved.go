// Package reserved says which advance reservation a node is in. It is apart from nodestatus, whose query protos would slow the start of
// every Slurm command.
//
// It is not meant for other programs.
package reserved

import (
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// IsActive reports whether a reservation is in force.
func IsActive(r *apiv1.Reservation, now time.Time) bool {
	return !now.Before(r.GetStartTime().AsTime()) && now.Before(r.GetEndTime().AsTime())
}

// ByNode returns the reservations in force by node number; of several, the one for maintenance.
func ByNode(reservations []*apiv1.Reservation, now time.Time) map[uint32]*apiv1.Reservation {
	by := map[uint32]*apiv1.Reservation{}
	for _, r := range reservations {
		if !IsActive(r, now) {
			continue
		}
		for _, node := range r.Nodes {
			if !by[node].GetMaintenance() {
				by[node] = r
			}
		}
	}
	return by
}
