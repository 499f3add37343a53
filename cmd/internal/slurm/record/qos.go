package record

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

// NormalQos is the name under which Slurm's commands know the QOS of a job that has none.
const NormalQos = "normal"

// Qos is the name of the job's QOS.
func (r *Row) Qos() string { return cmp.Or(r.Job.GetSpec().GetQos(), NormalQos) }

// HasQos reports whether a list with commas names the job's QOS. An empty list names all.
func (r *Row) HasQos(list string) bool {
	return list == "" || slices.Contains(value.WithLowerCase(strings.Split(list, ",")), r.Qos())
}
