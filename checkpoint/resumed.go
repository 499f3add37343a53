package checkpoint

import (
	"cmp"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Resumed returns the checkpoint whose training an attempt has kept; nil if there is none, or if the program was seen
// to go back further. isAsNamed is false if the program was seen to begin elsewhere than Muster named.
func Resumed(a *apiv1.Attempt) (kept *apiv1.ResumePoint, isAsNamed bool) {
	kept = cmp.Or(a.GetLocalResume(), a.GetResume())
	for _, w := range a.GetWarnings() {
		switch w.Kind {
		case apiv1.AttemptWarning_KIND_RESUMED_EARLIER:
			return nil, false
		case apiv1.AttemptWarning_KIND_RESUMED_LATER:
			return kept, false
		}
	}
	return kept, true
}
