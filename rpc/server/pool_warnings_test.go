package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// previewPool returns the warnings about a configuration with one pool.
func previewPool(t *testing.T, admin *client.Client, programs *apiv1.ProgramsProvider) string {
	t.Helper()
	c := configuration()
	c.NodePools = []*apiv1.NodePool{{
		Name: "p", MaxNodes: 1, Shape: &apiv1.NodeShape{Cpus: 1, MemoryMb: 1}, Provider: &apiv1.NodePool_Programs{Programs: programs},
	}}
	answer, err := admin.Configuration().ApplyConfiguration(t.Context(), &apiv1.ApplyConfigurationRequest{Configuration: c, DryRun: true})
	if err != nil {
		t.Fatal(err)
	}
	var text strings.Builder
	for _, warning := range answer.Warnings {
		if warning.Subject == "pool p" {
			text.WriteString(warning.Sentence + "\n")
		}
	}
	return text.String()
}

func TestApplyWarnsOfPoolProgramsThatCannotRun(t *testing.T) {
	admin := newSite(t, 1, fsm.MaxLevel).user(0, "root")
	if warnings := previewPool(t, admin, &apiv1.ProgramsProvider{Resume: "/bin/sh", Suspend: "/bin/sh"}); warnings != "" {
		t.Errorf("a pool that works has warnings: %s", warnings)
	}
	dir := t.TempDir()
	plain := filepath.Join(dir, "plain")
	if err := os.WriteFile(plain, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	warnings := previewPool(t, admin, &apiv1.ProgramsProvider{Resume: plain, Suspend: plain + "-typo", ResumeFail: dir})
	for _, want := range []string{"resume program of pool p (permission denied)", "suspend program of pool p (no such file", "resume_fail program"} {
		if !strings.Contains(warnings, want) {
			t.Errorf("%q is missing in: %s", want, warnings)
		}
	}
}

func TestAMissingProgramOfManyPoolsIsOneWarning(t *testing.T) {
	programs := &apiv1.NodePool_Programs{Programs: &apiv1.ProgramsProvider{Resume: "/missing/up", Suspend: "/missing/down", ResumeFail: "/missing/down"}}
	pools := []*apiv1.NodePool{{Name: "a", Provider: programs}, {Name: "b", Provider: programs}}
	if warnings := newSite(t, 1, fsm.MaxLevel).members[0].server.poolWarnings(t.Context(), pools); len(warnings) != 2 {
		t.Errorf("two missing programs give the warnings %v", warnings)
	}
}

func TestApplyWarnsOfAPoolWithoutTheCAKey(t *testing.T) {
	warnings := previewPool(t, newCluster(t, 1).user(0, "root"), &apiv1.ProgramsProvider{Resume: "/bin/sh", Suspend: "/bin/sh"})
	if !strings.Contains(warnings, "muster certs import-key") {
		t.Errorf("the warnings name no remedy: %q", warnings)
	}
}

func TestOnlyAStoppingPoolNodeIsExpectedToBeDenied(t *testing.T) {
	s := newSiteWithPool(t)
	isStopping := s.members[0].server.isPoolNodeStopping
	if isStopping("p1") || isStopping("unknown") {
		t.Error("a node without a machine counts as stopping")
	}
	const cause = apiv1.PowerCause_POWER_CAUSE_OPERATOR
	s.changePowerOfP1(&logv1.ChangePower{Step: &logv1.ChangePower_Request{Request: &logv1.RequestPower{Cause: cause}}})
	s.changePowerOfP1(&logv1.ChangePower{Step: &logv1.ChangePower_Release{Release: &logv1.ReleasePower{Cause: cause}}})
	if !isStopping("p1") {
		t.Error("a released node does not count as stopping")
	}
}

func TestRemovingAPoolThatCannotStopNamesTheProvider(t *testing.T) {
	s := newSiteWithPool(t)
	wantRemedy := func(remedy string) {
		t.Helper()
		request := &apiv1.ApplyConfigurationRequest{RequestId: client.NewRequestID(), Configuration: configuration()}
		if _, err := s.user(0, "root").Configuration().ApplyConfiguration(t.Context(), request); err == nil || !strings.Contains(err.Error(), remedy) {
			t.Errorf("got %v, want a refusal with %q", err, remedy)
		}
	}
	const cause = apiv1.PowerCause_POWER_CAUSE_OPERATOR
	s.changePowerOfP1(&logv1.ChangePower{Step: &logv1.ChangePower_Request{Request: &logv1.RequestPower{Cause: cause}}})
	wantRemedy("--when-idle")
	requests := s.changePowerOfP1(&logv1.ChangePower{Step: &logv1.ChangePower_Release{Release: &logv1.ReleasePower{Cause: cause}}})
	s.changePowerOfP1(&logv1.ChangePower{Step: &logv1.ChangePower_Issue{Issue: &logv1.IssuePower{Requests: requests, State: apiv1.PowerState_POWER_STATE_STOPPING}}})
	wantRemedy("must be corrected")
}
