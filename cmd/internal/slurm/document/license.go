package document

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// License writes a license of which jobs hold some units.
func License(l *apiv1.License, used, reserved uint32) Object {
	return Object{
		{"LicenseName", l.GetName()}, {"Total", l.GetCount()}, {"Used", used}, {"Free", l.GetCount() - min(used, l.GetCount())},
		{"Remote", false}, {"Reserved", reserved}, {"LastConsumed", 0}, {"LastDeficit", 0}, {"LastUpdate", 0},
	}
}
