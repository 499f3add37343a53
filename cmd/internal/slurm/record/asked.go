package record

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/constraint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Features is what the job asks of its nodes' features, as it was written; empty if nothing.
func (r *Row) Features() string { return r.Job.GetSpec().GetResources().GetConstraint() }

// Licenses are those that the job holds: "matlab:2,ansys:1".
func (r *Row) Licenses() string {
	var all []string
	for _, l := range r.Job.GetSpec().GetResources().GetLicenses() {
		all = append(all, fmt.Sprintf("%s:%d", l.GetName(), l.GetCount()))
	}
	return strings.Join(all, ",")
}

// HasLicense tells whether the job asks for one of these licences.
func (r *Row) HasLicense(names []string) bool {
	return slices.ContainsFunc(r.Job.GetSpec().GetResources().GetLicenses(), func(l *apiv1.LicenseRequest) bool { return slices.Contains(names, l.GetName()) })
}

// FeatureNames are the features that the constraints of the job, or of its components, name.
func (r *Row) FeatureNames() (names []string) {
	for _, part := range r.Components(nil) {
		if c, err := constraint.Parse(part.Features()); err == nil && c != nil {
			names = append(names, c.Features()...)
		}
	}
	return names
}

// ThreadsPerCore is how many threads of each core the job asks to use; 0 if it does not say.
func (r *Row) ThreadsPerCore() uint32 {
	if r.Job.GetSpec().GetResources().GetOneThreadPerCore() {
		return 1
	}
	return 0
}

// Threads is ThreadsPerCore as in "S:C:T".
func (r *Row) Threads() string {
	if n := r.ThreadsPerCore(); n > 0 {
		return fmt.Sprint(n)
	}
	return "*"
}

// CPUsPerTres is the CPUs it asks for each GPU: "gres/gpu:4"; empty if it does not say.
func (r *Row) CPUsPerTres() string { return gpu("", r.Job.GetSpec().GetResources().GetCpusPerGpu()) }

// MemoryPerTres is the MiB it asks for each GPU, as CPUsPerTres.
func (r *Row) MemoryPerTres() string {
	return gpu("", r.Job.GetSpec().GetResources().GetMemoryPerGpuMb())
}

// SwitchWait is for how many seconds the job waits for few switches: what it asks for, as far as the cluster allows.
func (r *Row) SwitchWait() uint32 {
	ask := r.Job.GetSpec().GetResources()
	if ask.GetSwitches() == 0 {
		return 0
	}
	most := MaxSwitchWait(r.View.Settings)
	return min(most, cmp.Or(ask.GetSwitchesWaitS(), most))
}

// MaxSwitchWait is for how many seconds any job may wait for few switches.
func MaxSwitchWait(settings *apiv1.Settings) uint32 { return cmp.Or(settings.GetMaxSwitchWaitS(), 300) }
