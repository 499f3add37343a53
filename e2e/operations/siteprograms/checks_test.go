package siteprograms

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/health"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

func shipped(t *testing.T, name string) string {
	needPrograms(t, "python3")
	path, err := filepath.Abs("../../../ops/deploy/site/" + name)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.ReadFile(path); err != nil { // It also makes the test cache notice changes.
		t.Fatal(err)
	}
	return path
}

func needPrograms(t *testing.T, names ...string) {
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("%s is not installed; .ci/install installs it", name)
		}
	}
}

func write(t *testing.T, dir, name, text string) string {
	path := filepath.Join(dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

// checkCase is one run of a check. The tool prints output, and must have been given args.
type checkCase struct {
	name, output, env, args, want string
}

// run compares what the agent makes of the check with want. Muster numbers GPU-a as 4 and GPU-b as 5, and does not know GPU-c.
func (c checkCase) run(t *testing.T, tools map[string]string, program string, args ...string) {
	dir := t.TempDir()
	write(t, dir, "output", c.output)
	for name, script := range tools {
		write(t, dir, name, "#!/bin/sh\n"+script)
	}
	check := exec.Command(shipped(t, program), args...)
	check.Dir, check.Env = dir, append(strings.Fields(c.env), "PATH="+dir+":"+os.Getenv("PATH"))
	output, _ := check.CombinedOutput()
	got := "unknown: " + string(output)
	if code := check.ProcessState.ExitCode(); code >= 0 {
		got = "found:"
		for _, f := range health.Parse(code, output, time.Now(), health.Defaults{
			Code: "CHECK_FAILED", Severity: apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED,
			GPU: func(uuid string) (uint32, bool) {
				n, ok := map[string]uint32{"GPU-a": 4, "GPU-b": 5}[uuid]
				return n, ok
			},
		}) {
			got += fmt.Sprint(" ", strings.TrimPrefix(f.Severity.String(), "CONDITION_SEVERITY_"), " ", f.Code, notation.Mask(f.GpuMask).Devices())
		}
	}
	cause, isUnknown := strings.CutPrefix(c.want, "unknown: ")
	if got != c.want && !(isUnknown && strings.HasPrefix(got, "unknown: ") && strings.Contains(got, cause)) {
		t.Errorf("got %q, want %q; it printed %s", got, c.want, output)
	}
	if given, _ := os.ReadFile(filepath.Join(dir, "args")); c.args != "" && strings.TrimSpace(string(given)) != c.args {
		t.Errorf("the tool was given %q, want %q", given, c.args)
	}
}

const (
	recordAndPrint = `echo "$*" >args; cat output; exit 226`
	jobOnTwoGPUs   = "SLURM_JOB_ID=1 SLURM_JOB_GPUS=4,5 CUDA_VISIBLE_DEVICES=GPU-b,2"
	discovery      = `if [ $1 = discovery ]; then
printf '| %s      | Name: NVIDIA H100 |\n|        | PCI Bus ID: 00000000:1B:00.0 |\n|        | Device UUID: GPU-%s   |\n+---+\n' 0 a 1 b 2 c
exit; fi
`
)

func TestTheResultsOfDCGMBecomeFindingsOfGPUs(t *testing.T) {
	report := func(test string) string {
		return `{"DCGM Diagnostic": {"test_categories": [{"category": "Hardware", "tests": [{"name": "memory", ` + test + `}]}]}}`
	}
	result := func(group string, id int, status string, severity int) string {
		return report(fmt.Sprintf(`"test_summary": {"status": %[3]q}, "results": [{"entity_group": "GPU", "entity_id": 0, "status": "Pass"},
			{"entity_group": %[1]q, "entity_id": %[2]d, "status": %[3]q, "warnings": [{"error_severity": %[4]d, "warning": "the cause"}]}]`,
			group, id, status, severity))
	}
	failure := func(id, severity int, text string) string {
		return strings.Replace(result("GPU", 1, "Fail", severity), `"the cause"`, fmt.Sprintf(`%q, "error_id": %d`, text, id), 1)
	}
	pass := result("GPU", 1, "Pass", 0)
	for _, c := range []checkCase{
		{name: "pass", output: pass, args: "diag -r 2 -j --fail-early", want: "found:"},
		{name: "isolate", output: result("GPU", 1, "Fail", 2), want: "found: FAILED DCGM_MEMORY[5]"},
		{name: "monitor", output: result("GPU", 1, "Fail", 1), want: "found: DEGRADED DCGM_MEMORY[5]"},
		{name: "CUDA cannot start", output: failure(51, 1, "cuInit"), want: "found: FAILED DCGM_MEMORY[5]"},
		{name: "an occupied GPU", output: failure(51, 1, "'out of memory'"), want: "found: DEGRADED DCGM_MEMORY[5]"},
		{name: "no fabric manager", output: failure(108, 5, "cuInit"), want: "found: FAILED DCGM_MEMORY[5]"},
		{name: "a narrow link", output: failure(46, 5, "width 8"), want: "found: DEGRADED DCGM_MEMORY[5]"},
		{name: "warning", output: result("GPU", 1, "Warn", 5), want: "found: INFO DCGM_MEMORY[5]"},
		{name: "a CPU", output: result("CPU", 1, "Fail", 2), want: "found: FAILED DCGM_MEMORY[]"},
		{name: "a GPU that Muster does not know", output: result("GPU", 2, "Fail", 2), want: "found: FAILED CHECK_FAILED[]"},
		{name: "only the summary", output: report(`"test_summary": {"status": "Fail"}`), want: "found: FAILED DCGM_MEMORY[]"},
		{name: "version 3", want: "found: FAILED DCGM_GPU_MEMORY[4]", output: `Successfully ran diagnostic for group.
			{"DCGM GPU Diagnostic": {"test_categories": [{"tests": [null,
			{"name": "GPU Memory", "results": [{"gpu_id": "0", "status": "Fail", "warnings": "bad"}, {"gpu_id": "1", "status": "Pass"}]}]}]}}`},
		{name: "a job's GPUs", output: pass, env: jobOnTwoGPUs, args: "diag -r 2 -j -i 1,2 --fail-early", want: "found:"},
		{name: "a job without GPUs", output: result("GPU", 1, "Fail", 2), env: "SLURM_JOB_ID=1", want: "found:"},
		{name: "configuration", output: result("GPU", 1, "Fail", 5), want: "unknown: the cause"},
		{name: "runtime error", output: `{"DCGM Diagnostic": {"runtime_error": "already running"}}`, want: "unknown: already running"},
		{name: "no host engine", output: "Error: unable to establish a connection", want: "unknown: unable to establish"},
		{name: "all skipped", output: report(`"results": [{"entity_id": 0, "status": "Skip"}]`), want: "unknown: no test was run"},
		{name: "another shape", output: report(`"results": [7]`), want: "unknown: no verdict"},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.run(t, map[string]string{"dcgmi": discovery + recordAndPrint}, "check-dcgm", "2", "--fail-early")
		})
	}
}

func TestAWrongAllReduceFailsAndASlowOneDegrades(t *testing.T) {
	summary := func(wrong, bandwidth string) string {
		return "  1073741824  268435456  float  sum  -1  4523.3  237.38  445.09  0  4518.9  237.61  445.52  0\n" +
			"# Out of bounds values : " + wrong + "\n# Avg bus bandwidth    : " + bandwidth + " \n#\n"
	}
	tools := map[string]string{"nvidia-smi": `printf 'GPU %s: NVIDIA H100 (UUID: GPU-x)\n' 0 1 2 3 4 5 6 7`, "all_reduce_perf": recordAndPrint}
	for _, c := range []checkCase{
		{name: "pass", output: summary("0 OK", "445.3"), args: "-b 1G -e 1G -g 8 -c 1", want: "found:"},
		{name: "slow", output: summary("0 OK", "399.9"), want: "found: DEGRADED NCCL_SLOW[]"},
		{name: "wrong", output: summary("2 FAILED", "445.3"), want: "found: FAILED NCCL_WRONG_RESULTS[]"},
		{name: "wrong on a job's GPUs", output: summary("2 FAILED", "9"), env: jobOnTwoGPUs, want: "found: FAILED NCCL_WRONG_RESULTS[4 5]"},
		{name: "slow on some GPUs", output: summary("0 OK", "9"), env: jobOnTwoGPUs, args: "-b 1G -e 1G -g 2 -c 1", want: "found:"},
		{name: "a job without GPUs", output: summary("2 FAILED", "9"), env: "SLURM_JOB_ID=1", want: "found:"},
		{name: "no fabric", output: "n1: Test CUDA failure common.cu:941 'system not yet initialized'\n", want: "found: FAILED NCCL_CUDA_ERROR[]"},
		{name: "ECC", output: "n1: Test CUDA failure common.cu:9 'uncorrectable ECC error encountered'\n", want: "found: FAILED NCCL_CUDA_ERROR[]"},
		{name: "NVLink", env: jobOnTwoGPUs, want: "found: FAILED NCCL_CUDA_ERROR[4 5]",
			output: "NCCL WARN Cuda failure 'uncorrectable NVLink error detected during the execution'\nTest NCCL failure 'unhandled cuda error'\n"},
		{name: "a test too new for the driver", want: "unknown: insufficient",
			output: "n1: Test CUDA failure common.cu:9 'CUDA driver version is insufficient for CUDA runtime version'\n"},
		{name: "no memory", output: "n1: Test CUDA failure common.cu:915 'out of memory'\n", want: "unknown: out of memory"},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(t, tools, "check-nccl", "--min-bandwidth", "400") })
	}
	checkCase{want: "unknown: No such file"}.run(t, tools, "check-nccl", "--program", "./missing")
}
