package sbatch

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func submitWithProfile(t *testing.T, option, profile string) (variables []string, stderr string) {
	t.Helper()
	home := t.TempDir()
	if err := os.WriteFile(home+"/.profile", []byte(profile), 0o600); err != nil {
		t.Fatal(err)
	}
	c := server(t)
	got := try(t, c, "#!/bin/sh\n#SBATCH "+option+"\n", []string{"HOME=" + home, "SHELL=/bin/sh", "BOTH=exported"})
	if got.Code != 0 {
		t.Fatalf("%+v", got)
	}
	return strings.Split(string(c.Submitted[0].GetEnvironment()), "\x00"), got.Stderr
}

func TestGetUserEnvAddsLoginVariablesBelowExportedOnes(t *testing.T) {
	variables, stderr := submitWithProfile(t, "--get-user-env", "echo NOISE=1\nexport BOTH=login ONLY=login\n")
	for pair, want := range map[string]bool{"ONLY=login": true, "BOTH=exported": true, "BOTH=login": false} {
		if slices.Contains(variables, pair) != want {
			t.Errorf("%s is in %q: %v", pair, variables, !want)
		}
	}
	if stderr != "" || strings.Contains(strings.Join(variables, " "), "NOISE") {
		t.Errorf("stderr %q, variables %q", stderr, variables)
	}
}

func TestABrokenProfileDoesNotStopTheJob(t *testing.T) {
	for _, profile := range []string{"exit 3\n", "exit 0\n", "exec yes\n"} {
		variables, stderr := submitWithProfile(t, "--get-user-env", profile)
		if !slices.Contains(variables, "BOTH=exported") || !strings.Contains(stderr, "the job gets no login environment (--get-user-env): login shell /bin/sh") {
			t.Errorf("%q: stderr %q, variables %q", profile, stderr, variables)
		}
	}
}

func TestAnExportWithoutALLImpliesTheLoginEnvironment(t *testing.T) {
	for export, want := range map[string]bool{"NONE": true, "BOTH": true, "A=1,B=2": true, "ALL": false, "A=1,all": false, "NIL": false} {
		if variables, _ := submitWithProfile(t, "--export="+export, "export ONLY=login\n"); slices.Contains(variables, "ONLY=login") != want {
			t.Errorf("--export=%s gives %q", export, variables)
		}
	}
}
