package aside

import (
	"fmt"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file words the evidence for each change. Other users may read it, so it has steps and no paths.

const (
	badSave      = apiv1.FindingKind_FINDING_KIND_BAD_SAVE
	stalePointer = apiv1.FindingKind_FINDING_KIND_STALE_POINTER

	off  = apiv1.Response_RESPONSE_OFF
	warn = apiv1.Response_RESPONSE_WARN
)

func acts(response apiv1.Response) bool { return response != off && response != warn }

func (job Job) note(kind apiv1.FindingKind, evidence string) {
	if job.Note != nil {
		job.Note(kind, evidence)
	}
}

// describe takes step 0 for a step that is not known.
func (s *save) describe() string {
	if s.Step == 0 {
		return "a save"
	}
	return fmt.Sprint("the save of step ", s.Step)
}

// describeFault is for a save that misleads.
func (s *save) describeFault() string {
	switch {
	case s.Abandoned:
		return s.describe() + " was rolled back"
	case s.Skipped:
		return s.describe() + " was rejected"
	case s.isDamaged():
		return s.describe() + " is torn"
	case s.Excluded:
		return s.describe() + " lacks a part"
	}
	return s.describe() + " has only weights, and a restart beside it has failed"
}

// describeError is for a wrong pointer. target may be nil.
func (p pointer) describeError(named, target *save) string {
	switch {
	case p.value() == "":
		return "a pointer is empty"
	case target == nil:
		return fmt.Sprintf("a pointer names %s, which must not be loaded", named.describe())
	}
	return fmt.Sprintf("a pointer names %s instead of %s", named.describe(), target.describe())
}
