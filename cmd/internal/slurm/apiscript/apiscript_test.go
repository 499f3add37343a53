package apiscript

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/sbatch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var alice = &apiv1.Principal{Uid: 1000, Name: "alice"}

func scriptWith(directives string) string {
	return "#!/bin/sh\n#SBATCH " + strings.ReplaceAll(directives, "\n", "\n#SBATCH ") + "\ntrue\n"
}

func applyTo(t *testing.T, directives, explicit string) (*apiv1.JobSubmission, error) {
	t.Helper()
	job := &apiv1.JobSubmission{Script: []byte(scriptWith(directives)), Spec: &apiv1.JobSpec{}, Environment: []byte("KEPT=1\x00")}
	if err := prototext.Unmarshal([]byte(explicit), job.Spec); err != nil {
		t.Fatal(err)
	}
	_, err := Directives{}.Apply(job, alice, "test", "/home/alice")
	return job, err
}

func TestRequestFieldsActLikeTheCommandLineOfSbatch(t *testing.T) {
	for _, test := range []struct{ directives, line, request string }{
		{"-N2 --ntasks-per-node=4 -t 10 -o out/%j --requeue --checkpoint-dir=ckpt", "", ""},
		{"-N2 --ntasks-per-node=4", "-N3", "resources{nodes_min:3 nodes_max:3}"},
		{"--mem=4G -c2 -p gpu,main", "--mem-per-cpu=100 -p debug", `partitions:"debug" resources{memory_per_cpu_mb:100}`},
		{"-D sub -o log --checkpoint-dir=ckpt", "-D /run7", `work_dir:"/run7"`},
		{"-a 0-9%2 -d afterok:1?afterok:2", "-a 1-3 -d afterany:5", `array:"1-3" dependencies{kind:DEPENDENCY_KIND_AFTER_ANY job_id:5}`},
		{"--checkpoint-dir=ckpt --checkpoint-keep=2", "--checkpoint-keep=5", "checkpoint{keep:5}"},
		{"-N1 -c2\nhetjob\n-N2 --gpus-per-node=1", "-c4", "resources{cpus_per_task:4}"},
	} {
		want, err := sbatch.Spec(&session.Session{
			Args: strings.Fields(test.line), Stdin: strings.NewReader(scriptWith(test.directives)), Dir: "/home/alice", Now: time.Now,
		})
		if err != nil {
			t.Fatalf("sbatch %s: %v", test.line, err)
		}
		want.Kind, want.Name, want.CommandLine = apiv1.JobKind_JOB_KIND_UNSPECIFIED, "", ""
		job, err := applyTo(t, test.directives, test.request)
		if err != nil || !proto.Equal(job.Spec, want) {
			t.Errorf("%q with {%s}: %v\n got %v\nwant %v", test.directives, test.request, err, job.Spec, want)
		}
	}
}

func TestAPolicysTextActsLikeTheFileOfSbatch(t *testing.T) {
	const text = "saves: {dir: out, keep: 3}\nlimits: {standstill: 2m}\nresponses: {nan-loss: warn}\nsignal: USR1@90\n"
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "policy.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, directives := range []string{"-N2", "--policy=elsewhere.yaml --checkpoint-keep=5", "--auto-resume=observe"} {
		script := scriptWith(directives)
		want, err := sbatch.Spec(&session.Session{
			Args: []string{"--policy=policy.yaml"}, Stdin: strings.NewReader(script), Dir: dir, Now: time.Now,
		})
		if err != nil {
			t.Fatal(err)
		}
		want.Kind, want.Name, want.CommandLine = apiv1.JobKind_JOB_KIND_UNSPECIFIED, "", ""
		job := &apiv1.JobSubmission{Script: []byte(script), Spec: &apiv1.JobSpec{}, PolicyText: text}
		if _, err := (Directives{}).Apply(job, alice, "test", dir); err != nil || !proto.Equal(job.Spec, want) {
			t.Errorf("%q: %v\n got %v\nwant %v", directives, err, job.Spec, want)
		}
	}
	if _, err := applyTo(t, "--policy="+dir+"/policy.yaml", ""); err == nil || !strings.Contains(err.Error(), "policy_text") {
		t.Errorf("a file of the controller is answered with %v", err)
	}
}

func TestDirectivesReadNothingOfTheController(t *testing.T) {
	hosts := filepath.Join(t.TempDir(), "hosts")
	if err := os.WriteFile(hosts, []byte("n1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, directives := range []string{"-F " + hosts, "-w " + hosts, "-x " + hosts, "--propagate=STACK", "-N1\nhetjob\n-F " + hosts} {
		if job, err := applyTo(t, directives, ""); err == nil || !strings.Contains(err.Error(), "through the API") {
			t.Errorf("%q: %v, %v", directives, job.Spec, err)
		}
	}
	t.Setenv("SBATCH_PARTITION", "controllers")
	t.Setenv("OWN", "controllers")
	job, err := applyTo(t, "--export=ALL,OWN,ADDED=2 --begin=2030-12-01T08:00", "")
	if err != nil {
		t.Fatal(err)
	}
	environment := string(job.Environment)
	if len(job.Spec.Partitions) > 0 || strings.Contains(environment, "controllers") || !strings.HasPrefix(environment, "KEPT=1\x00ADDED=2\x00") {
		t.Errorf("got %v with the environment %q", job.Spec, environment)
	}
	if begin := job.Spec.BeginTime.AsTime(); !begin.Equal(time.Date(2030, 12, 1, 8, 0, 0, 0, time.UTC)) {
		t.Errorf("the job begins at %v", begin)
	}
}

func TestDirectivesThatCannotBeAppliedAreRefused(t *testing.T) {
	for directives, want := range map[string]string{
		"--nodez=2": "--nodez", "-N2 stray": "stray", "--time=soon": "--time", "--test-only": "validate_only", "-M other": "other",
		"--uid=0": "--uid", "-J 'open": "Unmatched", strings.Repeat("-H ", maxWords): "words",
	} {
		if _, err := applyTo(t, directives, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: got %v, want an error with %q", directives, err, want)
		}
	}
}

func TestOnlyLinesBeforeTheFirstCommandAreDirectives(t *testing.T) {
	for script, want := range map[string]bool{
		"#!/bin/sh\n\n# note\n#SBATCH -N2\ntrue\n": true, "#!/bin/sh\ntrue\n#SBATCH -N2\n": false, "#!/bin/sh\n##SBATCH -N2\n": false, "": false,
	} {
		if got := (Directives{}).Present([]byte(script)); got != want {
			t.Errorf("%q: got %t", script, got)
		}
	}
}

func TestAScriptDeclaresRolesUnlessTheRequestDoes(t *testing.T) {
	const directives = "-N1\nhetjob\n-J serve -N2 --service\n--min-groups=2"
	if job, err := applyTo(t, directives, ""); err != nil || len(job.Spec.Roles) != 2 || job.Spec.Roles[1].MinGroups != 2 {
		t.Errorf("%v, %v", job.Spec.Roles, err)
	}
	job, err := applyTo(t, directives, `roles {name: "a"} roles {name: "b" component: 1}`)
	if err != nil || len(job.Spec.Roles) != 2 || job.Spec.Roles[1].Service {
		t.Errorf("%v, %v", job.Spec.Roles, err)
	}
	if _, err := applyTo(t, directives+" -N1", ""); err == nil || !strings.HasPrefix(err.Error(), `script: line 5: role "serve": --min-groups=2`) {
		t.Error(err)
	}
}
