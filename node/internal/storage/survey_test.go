package storage

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/node/rights"
)

func TestASurveyListsWhatExistsAndRequiresWhatWasSeenBefore(t *testing.T) {
	existing := t.TempDir()
	absent := filepath.Join(existing, "absent")
	monitor := New(func([]*apiv1.Condition) {})
	request := Request{User: rights.User{UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}, Timeout: time.Minute}

	survey := monitor.NewSurvey(request)
	if err := survey.CheckAll(t.Context(), existing, "relative", absent, existing); err != nil {
		t.Fatal(err)
	}
	if found := survey.Found().GetDirectories(); !slices.Equal(found, []string{existing}) {
		t.Errorf("found %v", found)
	}

	survey = monitor.NewSurvey(request)
	survey.Required = []string{absent}
	if fault, ok := errors.AsType[*Fault](survey.CheckAll(t.Context(), absent)); !ok || fault.Report.GetDirectory() != absent {
		t.Errorf("a required directory is absent, and the fault is %v", fault)
	}
}
