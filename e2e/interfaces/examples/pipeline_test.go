package examples

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// python is Debian's, which sees python3-grpcio.
const python = "/usr/bin/python3"

// generateMessages compiles the API for Python as the example's README does, and returns the directory.
func generateMessages(t *testing.T) string {
	if exec.Command(python, "-c", "import grpc, google.protobuf").Run() != nil {
		t.Skip("needs the packages python3-grpcio and python3-protobuf")
	}
	protoc, err := exec.LookPath("protoc")
	if err != nil {
		t.Skip("needs the packages protobuf-compiler and libprotobuf-dev")
	}
	directory := t.TempDir()
	args := []string{"-I", repositoryFiles(t, "proto")[0], "--python_out", directory}
	mustRun(t, protoc, append(args, repositoryFiles(t, "proto/muster/api/v1/*.proto")...)...)
	return directory
}

// driver is one process of pipeline.py.
type driver struct {
	*exec.Cmd
	results bytes.Buffer
	logPath string
}

func startDriver(t *testing.T, messages string, args ...string) *driver {
	repositoryFiles(t, "examples/pipeline/*.py")
	repositoryFiles(t, "examples/pipeline/stages/*")
	ctx, cancel := context.WithTimeout(t.Context(), cluster.Slack(time.Minute))
	t.Cleanup(cancel)
	d := &driver{logPath: filepath.Join(t.TempDir(), "log")}
	log, err := os.Create(d.logPath)
	must(t, err)
	defer log.Close()
	d.Cmd = exec.CommandContext(ctx, python, slices.Concat(repositoryFiles(t, "examples/pipeline/pipeline.py"), args)...)
	d.Env = outsideEnvironment(t, "PYTHONPATH="+messages, "PYTHONDONTWRITEBYTECODE=1")
	d.Stdout, d.Stderr = &d.results, log
	must(t, d.Start())
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the log of a driver:\n%s", d.log())
		}
	})
	return d
}

func (d *driver) log() string {
	text, _ := os.ReadFile(d.logPath)
	return string(text)
}

func (d *driver) awaitLog(c *cluster.Cluster, line string) {
	c.Eventually(cluster.Slack(10*time.Second), "the driver has logged "+line, func() bool { return strings.Contains(d.log(), line) })
}

func TestThePythonPipelineSubmitsEachStageOnceDespiteItsOwnDeathAndTheLeaders(t *testing.T) {
	messages := generateMessages(t)
	c := cluster.Up(t, "--nodes", "1")
	token := createToken(t, c)
	leader := c.Process(c.Leader())
	followers := slices.DeleteFunc(token.Controllers, func(address string) bool { return address == leader.Address })
	token.Controllers = slices.Concat([]string{leader.Address}, followers)
	encoded, err := json.Marshal(token)
	must(t, err)
	flags := []string{"--credentials", c.Script("credentials.json", string(encoded)), "--directory", c.Dir}
	start := func(run string) *driver { return startDriver(t, messages, append(flags, run)...) }

	// While this job has the GPUs, the pipeline cannot get past its second stage.
	blocker := c.Must(c.Dir, "sbatch", "--parsable", "-J", "blocker", "--gpus=8", "--wrap", "sleep 1000")
	c.WaitState(cluster.Slack(10*time.Second), blocker, "RUNNING")
	first := start("run-7")
	first.awaitLog(c, "train: submitted job 3\n")
	must(t, first.Process.Kill())
	if first.Wait() == nil {
		t.Fatal("the driver had finished before it was killed")
	}

	second := start("run-7")
	second.awaitLog(c, "prepare: found job 2\ntrain: found job 3\n")
	c.Dev("kill", leader.Name)
	second.awaitLog(c, leader.Address+": UNAVAILABLE; trying the next controller")
	c.Must(c.Dir, "scancel", blocker)
	must(t, second.Wait())
	var results struct {
		Error json.Number `json:"rmse"`
	}
	must(t, json.Unmarshal(second.results.Bytes(), &results))
	// The noise in the data has a deviation of 0.1; an untrained model's error is above 2.
	if rmse, err := results.Error.Float64(); err != nil || rmse < 0.05 || rmse > 0.15 {
		t.Errorf("the results are %s", &second.results)
	}

	third := start("run-7")
	must(t, third.Wait())
	if third.results.String() != second.results.String() {
		t.Errorf("repeating a finished run gave %s", &third.results)
	}
	const want = "blocker|CANCELLED run-7-prepare|COMPLETED run-7-train|COMPLETED run-7-evaluate|COMPLETED"
	c.WaitState(cluster.Slack(10*time.Second), blocker, "CANCELLED")
	jobs := strings.Fields(c.Must(c.Dir, "sacct", "-X", "-n", "-P", "-o", "JobName,State"))
	jobs = slices.DeleteFunc(jobs, func(word string) bool { return !strings.Contains(word, "|") }) // "by UID"
	if got := strings.Join(jobs, " "); got != want {
		t.Errorf("the cluster has the jobs\n%s\nwant\n%s", got, want)
	}

	// A run whose name is no file name fails in its first stage.
	failing := start("no/such")
	if err := failing.Wait(); err == nil || !strings.Contains(failing.log(), "FileNotFoundError") {
		t.Errorf("a failed stage ended the driver with %v, and its output is not shown", err)
	}
}
