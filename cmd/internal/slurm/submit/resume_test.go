package submit

import (
	"strings"
	"testing"
)

func TestAJobThatMayStartOverIsWarned(t *testing.T) {
	for line, want := range map[string]string{
		"--array=1-4 --checkpoint-dir=runs":        "put %a in the path",
		"--array=1-4%2 --checkpoint-dir=runs/%A":   "put %a in the path",
		"--array=1-4 --checkpoint-dir=runs/%3a":    "",
		"--array=1-4 --checkpoint-dir=runs/%j":     "",
		"--array=1-4%1 --checkpoint-dir=runs":      "",
		"--checkpoint-dir=runs":                    "",
		"--resume-args={path} --wrap=train":        `add "$@"`,
		`--resume-args={path} --wrap=train"$@"`:    "",
		"--resume-args={path} --wrap=train${1:-x}": "",
		"--resume-args={path}":                     "",
	} {
		_, warnings := specAndWarnings(t, Sbatch, line)
		got := strings.Join(warnings, "\n")
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("sbatch %s warns %q, want %q", line, got, want)
		}
	}
}

func TestAControllerReadsNoPolicyFileForARemoteCaller(t *testing.T) {
	options, _, err := Sbatch.Table().Parse([]string{"--policy=policy.yaml"})
	if err != nil {
		t.Fatal(err)
	}
	_, err = Job(options, Caller{Command: Sbatch, Dir: workDir(t), Now: testNow, Remote: true})
	if err == nil || !strings.Contains(err.Error(), "the controller cannot read") {
		t.Errorf("got %v", err)
	}
}
