package pipeline

import (
	"bufio"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func (s site) grpcurl(data string, words ...string) *exec.Cmd {
	s.t.Helper()
	if _, err := exec.LookPath("grpcurl"); err != nil {
		s.t.Skip("needs grpcurl on the PATH; .ci/install-grpcurl installs it")
	}
	args := []string{"-cacert", s.caFile, "-max-time", "300"}
	if s.token != "" {
		args = append(args, "-H", "Authorization: Bearer "+s.token)
	}
	if data != "" {
		args = append(args, "-d", data)
	}
	command := exec.CommandContext(s.t.Context(), "grpcurl", slices.Concat(args, []string{s.address}, words)...)
	command.Env = []string{} // no proxy
	return command
}

func reflection(t *testing.T, s site) {
	id := s.sbatch("--wrap", "true")
	anonymous := s
	anonymous.token = ""
	for _, test := range []struct {
		command *exec.Cmd
		want    string
	}{
		{anonymous.grpcurl("", "list"), "muster.api.v1.WaitService"},
		{anonymous.grpcurl("", "describe", "muster.api.v1.JobSubmission"), "string idempotency_key"},
		{anonymous.grpcurl(`{"list_services":""}`, "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"), "muster.api.v1.JobService"},
		{anonymous.grpcurl(`{"list_services":""}`, "grpc.reflection.v1.ServerReflection/ServerReflectionInfo"), "muster.api.v1.JobService"},
		{anonymous.grpcurl("", "grpc.health.v1.Health/Check"), `"SERVING"`},
		{anonymous.grpcurl(`{"service":"muster.api.v1.JobService"}`, "grpc.health.v1.Health/Check"), `"SERVING"`},
		{anonymous.grpcurl(`{"service":"nosuch"}`, "grpc.health.v1.Health/Check"), "Code: NotFound"},
		{anonymous.grpcurl(`{"job_id":`+id+`}`, "muster.api.v1."+waitJob), "Code: Unauthenticated"},
		{s.grpcurl(`{"job_id":`+id+`}`, "muster.api.v1."+waitJob), "JOB_STATE_COMPLETED"},
	} {
		output, err := test.command.CombinedOutput()
		if !strings.Contains(string(output), test.want) || strings.Contains(string(output), "muster.peer") {
			t.Errorf("%v: %v, want %q:\n%s", test.command.Args[len(test.command.Args)-2:], err, test.want, output)
		}
	}
}

func TestHealthWatchTellsOfAShutdown(t *testing.T) {
	s := newSite(t, "--controllers", "1", "--nodes", "1")
	s.token = ""
	known, unknown := s.watchHealth(""), s.watchHealth("nosuch")
	if first, other := known(), unknown(); first != "SERVING" || other != "SERVICE_UNKNOWN" {
		t.Fatalf("at first %q, and %q for an unknown service", first, other)
	}
	s.Dev("stop", "leader")
	if next := known(); next != "NOT_SERVING" {
		t.Errorf("then %q", next)
	}
}

// watchHealth returns a function that returns the next status, or "" at the stream's end.
func (s site) watchHealth(service string) func() string {
	s.t.Helper()
	command := s.grpcurl(`{"service":"`+service+`"}`, "grpc.health.v1.Health/Watch")
	output, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = command.Wait() }) // it fails when the controller leaves
	lines := bufio.NewScanner(output)
	return func() string {
		for lines.Scan() {
			if _, status, found := strings.Cut(lines.Text(), `"status": `); found {
				return strings.Trim(status, `"`)
			}
		}
		return ""
	}
}
