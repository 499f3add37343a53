// Package reserved says which advance reservation a node is in, and how a reservation was used. It is apart from nodestatus, whose query
// protos would slow the start of every Slurm command.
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

// Idle returns the reserved time that was neither used nor lent.
func Idle(u *apiv1.ReservationUsage) *apiv1.DeviceTime {
	rest := func(seconds func(*apiv1.DeviceTime) uint64) uint64 {
		return seconds(u.Reserved) - min(seconds(u.Reserved), seconds(u.Used)+seconds(u.Lent))
	}
	return &apiv1.DeviceTime{CpuS: rest((*apiv1.DeviceTime).GetCpuS), GpuS: rest((*apiv1.DeviceTime).GetGpuS)}
}

// Hours is the use of a reservation in one unit.
type Hours struct {
	// Unit is "GPU-hours" or "CPU-hours".
	Unit                       string
	Reserved, Used, Lent, Idle float64
}

// HoursOf counts a reservation's GPUs, or its CPUs if it has no GPUs.
func HoursOf(u *apiv1.ReservationUsage) Hours {
	unit, seconds := "GPU-hours", (*apiv1.DeviceTime).GetGpuS
	if u.Reserved.GetGpuS() == 0 {
		unit, seconds = "CPU-hours", (*apiv1.DeviceTime).GetCpuS
	}
	hours := func(t *apiv1.DeviceTime) float64 { return float64(seconds(t)) / 3600 }
	return Hours{Unit: unit, Reserved: hours(u.Reserved), Used: hours(u.Used), Lent: hours(u.Lent), Idle: hours(Idle(u))}
}
