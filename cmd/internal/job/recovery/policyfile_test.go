package recovery

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const everyKey = `log: {progress: 'it=(?P<step>\d+) of (?P<total>\d+) L=(?P<loss>\S+)', failure: 'FATAL ', nan-lines: 3}
saves: {dir: out, name: 'snap-{step}', marker: DONE, pointers: [CURRENT], keep: 3, resume-args: '--from {path}', elsewhere: true}
exit-codes: {3: requeue, 64-70: fail}
errors: [{name: BAD_GPU, kind: node, contains: ["device lost, again"]}]
signal: USR1@120
limits: {standstill: 2m, confirmed-standstill: 60s, busy-silence: 8h, outage-retry: 1h, stalled-tries: 5}
responses: {nan-loss: warn, unfinished-run: act, standstill: off}
`

const everyKeyAsSpec = `work_dir: "/w" requeue: true automatic_recovery: true warn_signal {signal: 10 lead_s: 120}
recovery {
	auto_resume: true stalled_tries: 5
	hang {progress_pattern: "it=(?P<step>\\d+) of (?P<total>\\d+) L=(?P<loss>\\S+)" failure_pattern: "FATAL "}
	exit_rules {first_code: 3 last_code: 3 action: RECOVERY_ACTION_REQUEUE}
	exit_rules {first_code: 64 last_code: 70 action: RECOVERY_ACTION_FAIL}
	error_rules {name: "BAD_GPU" kind: ERROR_KIND_NODE contains: "device lost, again"}
	policy {
		rules {finding: FINDING_KIND_STANDSTILL response: RESPONSE_OFF}
		rules {finding: FINDING_KIND_NAN_LOSS response: RESPONSE_WARN}
		rules {finding: FINDING_KIND_LOST_SAVES response: RESPONSE_OFF}
		rules {finding: FINDING_KIND_UNFINISHED_RUN response: RESPONSE_ACT}
		limits {standstill_s: 120 confirmed_standstill_s: 60 busy_silence_s: 28800 outage_retry_s: 3600 nan_lines: 3}
	}
}
checkpoint {directories: "/w/out" keep: 3 resume_args: ["--from", "{path}"] layout {name: "snap-{step}" marker: "DONE" pointers: "CURRENT"}}`

func loadText(t *testing.T, text string) (*PolicyFile, error) {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "p.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return LoadPolicy(dir, "p.yaml")
}

func fillWithPolicy(t *testing.T, text string, words ...string) (*apiv1.JobSpec, error) {
	t.Helper()
	file, err := loadText(t, text)
	if err != nil {
		return nil, err
	}
	spec := &apiv1.JobSpec{WorkDir: "/w", Requeue: true}
	return spec, Fill(spec, Usual, file, given(append(words, "--policy=p.yaml")...))
}

func checkSpec(t *testing.T, got *apiv1.JobSpec, err error, want string) {
	t.Helper()
	wanted := &apiv1.JobSpec{}
	if err := prototext.Unmarshal([]byte(want), wanted); err != nil {
		t.Fatal(err)
	}
	if err != nil || !proto.Equal(got, wanted) {
		t.Errorf("got %v (%v), want %v", got, err, wanted)
	}
}

func TestEveryKeyOfAPolicyFileChangesTheSpecification(t *testing.T) {
	for _, text := range []string{everyKey, "\ufeff" + strings.ReplaceAll(everyKey, "\n", "\r\n"), strings.ReplaceAll(everyKey, "nan-", "NaN_")} {
		spec, err := fillWithPolicy(t, text)
		checkSpec(t, spec, err, everyKeyAsSpec)
	}
}

func TestAPolicyFileMayBeJSON(t *testing.T) {
	spec, err := fillWithPolicy(t, "{\n\t\"saves\": {\"dir\": [\"a\", \"/b\"]},\n\t\"responses\": {\"crash\": false}\n}")
	checkSpec(t, spec, err, `work_dir: "/w" requeue: true automatic_recovery: true checkpoint {directories: ["/w/a", "/b"]}
		recovery {auto_resume: true policy {rules {finding: FINDING_KIND_CRASH response: RESPONSE_OFF} limits {}}}`)
}

func TestOptionsWinOverThePolicyFile(t *testing.T) {
	const text = "saves: {dir: [a, b], keep: 3}\nexit-codes: {3: hold, 4: hold}\nsignal: USR1\nresponses: {failed-step: off}"
	spec, err := fillWithPolicy(t, text, "--checkpoint-dir=c", "--checkpoint-keep=5", "--on-failure=exit=3:fail", "--signal=USR2",
		"--step-failures=training", "--auto-resume=observe")
	checkSpec(t, spec, err, `work_dir: "/w" requeue: true automatic_recovery: true checkpoint {directories: "/w/c" keep: 5}
		recovery {auto_resume: false policy {observes: true limits {}}
			exit_rules {first_code: 4 last_code: 4 action: RECOVERY_ACTION_HOLD}
			exit_rules {first_code: 3 last_code: 3 action: RECOVERY_ACTION_FAIL}}`)
	if _, err := fillWithPolicy(t, text, "--auto-resume=0"); err == nil || !strings.Contains(err.Error(), "--auto-resume=observe") {
		t.Errorf("a policy with --auto-resume=0: %v", err)
	}
}

func TestABadPolicyFileIsRefusedWithItsLine(t *testing.T) {
	for text, want := range map[string]string{
		"# mine\nsave: {dir: out}":                            `p.yaml:2: unknown key "save"; did you mean "saves"?`,
		"responses:\n  nan-los: warn":                         `p.yaml:2: unknown key "nan-los"; did you mean "nan-loss"?`,
		"responses:\n  crash: on":                             `p.yaml:2: crash: "on" is not a response; use one of off, warn, act`,
		"responses:\n  crash:":                                "p.yaml:2: crash has no value",
		"limits:\n  standstill: 2m\n  standstill: 3m":         `p.yaml:3: "standstill" is already set in line 2`,
		"limits:\n  standstill: 120":                          `p.yaml:2: standstill: "120" is not a time with a unit`,
		"limits:\n  standstill: 5s":                           "p.yaml:2: standstill: the limit standstill is 5 s; use 30 to",
		"log:\n\tfailure: x":                                  "indent with spaces, not tabs",
		"log:\n  progress: 'it=(?P<step>\\d+'":                "p.yaml:2: progress: error parsing regexp",
		"log:\n  progress: 'of (?P<total>\\d+)'":              "p.yaml:2: progress: the group total needs a step",
		"log:\n  failure: [ERROR]":                            "p.yaml:2: failure takes a single value",
		`log: {progress: "it=\d+"}`:                           "p.yaml:1: invalid syntax: found unknown escape character; put a value with \\ in single quotes",
		"saves:\n  dir: $SCRATCH/out":                         "p.yaml:2: dir: ~ and variables are not expanded",
		"saves:\n  dir: [out, ~/out]":                         "p.yaml:2: dir: ~ and variables are not expanded",
		"limits:\n  standstill: 1:30":                         `"1:30" is not a time with a unit`,
		"limits:\n  standstill: 1d":                           "with a unit of s, m or h",
		"saves:\n  dir:":                                      "p.yaml:2: dir has no value",
		"log: auto":                                           "p.yaml:1: expected lines of the form",
		"saves:\n  dir: out\n  name: snap":                    `p.yaml:3: name: the name of the saves, "snap", needs {step}`,
		"saves:\n  dir: out\n  name: ../s{step}":              `p.yaml:3: name: the name of the saves, "../s{step}", must be a relative path`,
		"saves:\n  dir: out\n  marker: DONE":                  "p.yaml:3: marker: the saves have no name",
		"saves:\n  name: s{step}":                             "p.yaml:1: saves: name and keep apply only in declared directories",
		"saves:\n  pointers:\n  - a\n  - /b\n  name: s{step}": "p.yaml:4: pointers:",
		"saves:\n  elsewhere: s3":                             "p.yaml:2: elsewhere: use true or false",
		"exit-codes:\n  0: fail":                              "p.yaml:2: 0: \"0\" is not an exit code from 1 to 255",
		"exit-codes:\n  1-9: hold\n  9: fail":                 "p.yaml:3: 9: there are two rules",
		"errors:\n- {name: A, kind: gpu, contains: lost}":     `p.yaml:2: kind: "gpu" is not a kind of error; use one of node,`,
		"errors:\n- {name: a b, kind: node, contains: lost}":  "p.yaml:2: name: use up to 32 upper-case letters",
		"errors:\n- {name: A, kind: node}":                    "p.yaml:2: errors: each entry needs name, kind and contains",
		"\nsignal: SOON":                                      `p.yaml:2: signal: "SOON" is not a signal`,
		"":                                                    "p.yaml is empty",
	} {
		if _, err := fillWithPolicy(t, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, expected %q", text, err, want)
		}
	}
}

func TestARestartChangesOnlyWhatItsOptionsAndItsPolicyFileName(t *testing.T) {
	spec, err := fillWithPolicy(t, everyKey, "--auto-resume=observe")
	if err != nil {
		t.Fatal(err)
	}
	file, err := loadText(t, "saves: {dir: new, marker: OK}\nresponses: {nan-loss: off}")
	if err == nil {
		err = Change(spec, file, given("--policy=p.yaml"))
	}
	if err != nil || !policy.Observes(spec) {
		t.Fatalf("the job no longer observes: %v (%v)", spec, err)
	}
	err = Change(spec, nil, given("--auto-resume=1"))
	changed := strings.NewReplacer("/w/out", "/w/new", "DONE", "OK", "RESPONSE_WARN", "RESPONSE_OFF")
	checkSpec(t, spec, err, changed.Replace(everyKeyAsSpec))

	if err := Change(spec, nil, given("--auto-resume=0")); err != nil || policy.Applies(spec) {
		t.Errorf("--auto-resume=0 has left the policy on: %v (%v)", spec, err)
	}
}

func TestTheValueTellsAResponseFromALimit(t *testing.T) {
	change, err := ParseChange([]string{"standstill=warn", "standstill=20m", "nan_lines=4"})
	want := &apiv1.PolicyChange{
		Rules:  []*apiv1.FindingRule{{Finding: policy.Standstill, Response: policy.Warn}},
		Limits: &apiv1.PolicyLimits{StandstillS: 1200, NanLines: 4},
	}
	if err != nil || !proto.Equal(change, want) {
		t.Errorf("got %v (%v), want %v", change, err, want)
	}
	for words, want := range map[string]string{
		"crash": "write NAME=VALUE", "crash=5m": "use one of off, warn, act", "crsh=off": `did you mean "crash"?`,
		"standstill=20": "not a time with a unit", "crash=off crash=act": "two rules", "stalled-tries=2": "muster restart",
	} {
		if _, err := ParseChange(strings.Fields(words)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, expected %q", words, err, want)
		}
	}
}
