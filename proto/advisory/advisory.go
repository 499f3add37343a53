package advisory

import (
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Drop clears the advisory fields of a job. It returns the warning for its user; none if no such field was set.
func Drop(spec *apiv1.JobSpec) (warnings []string) {
	var options []string
	note := func(option string, isSet bool) {
		if isSet {
			options = append(options, option)
		}
	}
	note("--mail-type", len(spec.MailTypes) > 0)
	note("--mail-user", spec.MailUser != "")
	note("--time-min", spec.TimeMinS != 0)
	note("--extra", spec.Extra != "")
	note("--prefer", dropPreference(spec.Resources))
	spec.MailTypes, spec.MailUser, spec.TimeMinS, spec.Extra = nil, "", 0, ""
	if len(options) == 0 {
		return nil
	}
	return []string{"ignoring " + strings.Join(options, " and ") + " until an operator raises the cluster to feature level 8"}
}

// DropForLevel8 is Drop for the advisory fields of feature level 9.
func DropForLevel8(spec *apiv1.JobSpec) (warnings []string) {
	var packs, isNamed bool
	for _, r := range append([]*apiv1.ResourceRequest{spec.Resources}, spec.Resources.GetComponents()...) {
		if r != nil {
			packs, isNamed = packs || r.PackTasks, isNamed || r.ComponentName != ""
			r.PackTasks, r.ComponentName = false, ""
		}
	}
	overlaps := spec.WarnSignal.GetOverlapsReservations()
	if overlaps {
		spec.WarnSignal.OverlapsReservations = false
	}
	for _, option := range []struct {
		name  string
		isSet bool
	}{{"Pack in --distribution", packs}, {"--job-name of further components", isNamed}, {"R in --signal", overlaps}} {
		if option.isSet {
			warnings = append(warnings, "ignoring "+option.name+" until an operator raises the cluster to feature level 9")
		}
	}
	return warnings
}

func dropPreference(r *apiv1.ResourceRequest) (dropped bool) {
	for _, component := range r.GetComponents() {
		dropped = dropPreference(component) || dropped
	}
	if r.GetPrefer() == "" {
		return dropped
	}
	r.Prefer = ""
	return true
}
