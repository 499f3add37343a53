package record

import (
	"fmt"
	"strings"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/reserved"
)

// recurrences are the flags of reservations that come again.
var recurrences = map[apiv1.Recurrence]string{
	apiv1.Recurrence_RECURRENCE_HOURLY: "HOURLY", apiv1.Recurrence_RECURRENCE_DAILY: "DAILY", apiv1.Recurrence_RECURRENCE_WEEKDAY: "WEEKDAY",
	apiv1.Recurrence_RECURRENCE_WEEKEND: "WEEKEND", apiv1.Recurrence_RECURRENCE_WEEKLY: "WEEKLY",
}

// SetReservationFlag sets or clears what a flag of Slurm's, or of Muster's own (LEND, ONE_BLOCK, PREEMPT), says; false
// if there is no such flag here.
func SetReservationFlag(r *apiv1.Reservation, name string, on bool) bool {
	for again, word := range recurrences {
		if word == name {
			if on {
				r.Recurrence = again
			} else if r.Recurrence == again {
				r.Recurrence = apiv1.Recurrence_RECURRENCE_UNSPECIFIED
			}
			return true
		}
	}
	for _, f := range reservationFlags {
		if f.name == name {
			*f.field(r) = on
			return true
		}
	}
	return false
}

var reservationFlags = []struct {
	name  string
	field func(*apiv1.Reservation) *bool
}{
	{"MAINT", func(r *apiv1.Reservation) *bool { return &r.Maintenance }},
	{"FLEX", func(r *apiv1.Reservation) *bool { return &r.Flex }},
	{"OVERLAP", func(r *apiv1.Reservation) *bool { return &r.Overlap }},
	{"IGNORE_JOBS", func(r *apiv1.Reservation) *bool { return &r.IgnoreJobs }},
	{"MAGNETIC", func(r *apiv1.Reservation) *bool { return &r.Magnetic }},
	{"LEND", func(r *apiv1.Reservation) *bool { return &r.Lend }},
	{"ONE_BLOCK", func(r *apiv1.Reservation) *bool { return &r.OneBlock }},
	{"STATIC_ALLOC", func(r *apiv1.Reservation) *bool { return &r.StaticNodes }},
	{"REPLACE", func(r *apiv1.Reservation) *bool { return &r.ReplaceAllocated }},
	{"ANY_NODES", func(r *apiv1.Reservation) *bool { return &r.AnyNodes }},
	{"PART_NODES", func(r *apiv1.Reservation) *bool { return &r.PartitionNodes }},
	{"PREEMPT", func(r *apiv1.Reservation) *bool { return &r.Preempt }},
}

// ReservationFlags are the flags of a reservation.
func ReservationFlags(r *apiv1.Reservation) []string {
	flags := []string{}
	for _, f := range reservationFlags {
		if *f.field(r) {
			flags = append(flags, strings.TrimSuffix(f.name, "_ALLOC")) // Slurm reads STATIC_ALLOC and prints STATIC.
		}
	}
	if r.GetFloatS() > 0 {
		flags = append(flags, "TIME_FLOAT")
	}
	if r.GetPurgeAfterS() > 0 {
		flags = append(flags, "PURGE_COMP")
	}
	if word := recurrences[r.GetRecurrence()]; word != "" {
		flags = append(flags, word)
	}
	if len(r.GetNodes()) == 0 && r.GetAnyNodes() {
		return flags
	}
	if r.GetNodeCount() == 0 {
		return append(flags, "SPEC_NODES")
	}
	if r.GetStaticNodes() || r.GetReplaceAllocated() {
		return flags
	}
	return append(flags, "REPLACE_DOWN")
}

// ReservationFlagNames are the flags that there are.
func ReservationFlagNames() string {
	names := []string{"HOURLY", "DAILY", "WEEKDAY", "WEEKEND", "WEEKLY"}
	for _, f := range reservationFlags {
		names = append(names, f.name)
	}
	return strings.Join(names, ", ")
}

// ReservedCores returns the number of cores that a reservation asks for; 0 if it names none.
func ReservedCores(r *apiv1.Reservation) (cores uint32) {
	for _, n := range r.GetCores() {
		cores += n
	}
	return cores
}

// ReservedTRES writes the CPUs and GPUs of a reservation that has parts of nodes; empty for others.
func ReservedTRES(r *apiv1.Reservation) string {
	var cpus, gpus uint32
	for _, share := range r.GetShares() {
		cpus, gpus = cpus+share.GetCpus(), gpus+share.GetGpus()
	}
	if cpus == 0 {
		return ""
	}
	return fmt.Sprint("cpu=", cpus, GPUTres(gpus))
}

// ReservedUnits returns how many units of a licence the reservations in force have.
func ReservedUnits(all []*apiv1.Reservation, license string, now time.Time) (units uint32) {
	for _, r := range all {
		for _, entry := range r.GetLicenses() {
			if name, count := notation.CutLicense(entry); name == license && reserved.IsActive(r, now) {
				units += count
			}
		}
	}
	return units
}
