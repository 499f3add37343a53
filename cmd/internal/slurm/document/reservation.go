package document

import (
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Reservation is a reservation as JSON.
func Reservation(r *apiv1.Reservation) Object {
	purge := Unset()
	if r.GetPurgeAfterS() > 0 {
		purge = Number(int64(r.GetPurgeAfterS()))
	}
	return Object{
		{"accounts", strings.Join(r.GetAccounts(), ",")},
		{"burst_buffer", ""},
		{"core_count", record.ReservedCores(r)},
		{"core_specializations", []Object{}},
		{"end_time", Moment(r.GetEndTime().AsTime())},
		{"features", r.GetConstraint()},
		{"flags", record.ReservationFlags(r)},
		{"groups", strings.Join(r.GetGroups(), ",")},
		{"licenses", strings.Join(r.GetLicenses(), ",")},
		{"max_start_delay", r.GetMaxStartDelayS()},
		{"name", r.GetName()},
		{"node_count", len(r.GetNodes())},
		{"node_list", r.GetNodeList()},
		{"partition", r.GetPartition()},
		{"purge_completed", Object{{"time", purge}}},
		{"start_time", Moment(r.GetStartTime().AsTime())},
		{"watts", Unset()},
		{"tres", record.ReservedTRES(r)},
		{"users", strings.Join(r.GetUsers(), ",")},
	}
}
