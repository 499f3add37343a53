//go:build integration

package frameworks

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// replyTimeout ends a test whose framework hangs. Importing PyTorch on a loaded machine is the slowest request.
const replyTimeout = 5 * time.Minute

// worker is a Python process that has imported a framework and saves or resumes on request; see testdata/worker.py.
type worker struct {
	requests *json.Encoder
	replies  *json.Decoder
	stdout   *os.File
	log      string
}

type request struct {
	Case      string `json:"case"`
	Operation string `json:"operation"`
	Path      string `json:"path"`
}

type reply struct {
	Versions string `json:"versions"`
	Digest   string `json:"digest"`
	Error    string `json:"error"`
}

// startWorker runs testdata/ENVIRONMENT_cases.py in the conda environment of that name. Without the environment the test is
// skipped; in CI it fails if the environment is required.
func startWorker(t *testing.T, environment string, required bool) *worker {
	t.Helper()
	python := cluster.Python(t, environment, required)
	scratch := t.TempDir()
	log, err := os.Create(filepath.Join(scratch, "stderr"))
	must(t, err)
	defer log.Close()
	stdout, childStdout, err := os.Pipe()
	must(t, err)
	defer childStdout.Close()

	cmd := exec.Command(python, "-B", filepath.Join("testdata", environment+"_cases.py"))
	// The environment is not inherited: inside a job, SLURM_* and RANK would configure the frameworks.
	cmd.Env = []string{
		"PATH=" + filepath.Dir(python) + ":/usr/bin:/bin", "HOME=" + scratch, "TMPDIR=" + scratch, "USER=test",
		"OMP_NUM_THREADS=1", "GLOO_SOCKET_IFNAME=lo", "HF_HUB_OFFLINE=1", "JAX_PLATFORMS=cpu", "CUDA_VISIBLE_DEVICES=",
	}
	cmd.Stdout, cmd.Stderr = childStdout, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stdin, err := cmd.StdinPipe()
	must(t, err)
	must(t, cmd.Start())
	childStdout.Close() // so that a worker that dies is noticed at once
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
		stdout.Close()
	})
	w := &worker{requests: json.NewEncoder(stdin), replies: json.NewDecoder(stdout), stdout: stdout, log: log.Name()}
	t.Log(w.receive(t).Versions)
	return w
}

func (w *worker) receive(t *testing.T) (r reply) {
	t.Helper()
	must(t, w.stdout.SetReadDeadline(time.Now().Add(replyTimeout)))
	if err := w.replies.Decode(&r); err != nil {
		log, _ := os.ReadFile(w.log)
		t.Fatalf("the framework does not answer: %v\n%s", err, log[max(0, len(log)-4096):])
	}
	return r
}

// call returns the digest of the training state that was saved or restored, or the framework's exception.
func (w *worker) call(t *testing.T, name, operation, path string) (string, error) {
	t.Helper()
	must(t, w.requests.Encode(request{Case: name, Operation: operation, Path: path}))
	r := w.receive(t)
	if r.Error != "" {
		return "", errors.New(r.Error)
	}
	return r.Digest, nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
