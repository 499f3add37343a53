package rest

import (
	"bufio"
	"encoding/json"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const (
	slurm   = "/slurm/v0.0.42"
	slurmdb = "/slurmdb/v0.0.42"
)

// startServer runs `muster rest` on a free port and returns its URL.
func startServer(t *testing.T, env []string, flags ...string) string {
	t.Helper()
	server := exec.Command(filepath.Join(cluster.Bin(t), "muster"), append([]string{"rest", "--listen", "127.0.0.1:0"}, flags...)...)
	var log strings.Builder
	server.Env, server.Stderr = env, &log
	stdout, err := server.StdoutPipe()
	if err == nil {
		err = server.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = server.Process.Signal(syscall.SIGTERM) // Wait reports a server that has ended already
		if err := server.Wait(); err != nil || strings.Contains(log.String(), "muster_") || strings.Contains(log.String(), "eyJ") {
			t.Errorf("muster rest must end cleanly and log no token: %v\n%s", err, &log)
		}
	})
	line, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		t.Fatalf("muster rest printed no address: %v", err)
	}
	return strings.TrimSpace(strings.TrimPrefix(line, "listening on "))
}

// caller makes requests with the same options of curl.
type caller struct {
	t       *testing.T
	url     string
	options []string
}

func (c caller) with(options ...string) caller {
	c.options = slices.Concat(c.options, options)
	return c
}

func (c caller) withToken(token string) caller { return c.with("-H", "X-SLURM-USER-TOKEN: "+token) }

type named struct{ Name string }

type answer struct {
	text  string
	JobID int `json:"job_id"`
	Jobs  []struct {
		Name, User string
		UserName   string `json:"user_name"`
	}
	Nodes, Partitions, Reservations []named
	Pings                           []struct {
		Pinged  string
		Primary bool
	}
	Statistics map[string]json.RawMessage
	Meta       struct{ Client struct{ User string } }
	Errors     []struct {
		Source string
		Number int `json:"error_number"`
	}
	Warnings []struct{ Source string }
}

// call makes a request, and fails the test unless the status is the expected one.
func (c caller) call(wantStatus int, method, path, body string) answer {
	c.t.Helper()
	args := slices.Concat(c.options, []string{"-sSg", "--noproxy", "*", "-X", method, "-w", "\n%{content_type} %{http_code}", c.url + path})
	if body != "" {
		args = append(args, "-H", "Content-Type: application/json", "--data-binary", "@-")
	}
	curl := exec.Command("curl", args...)
	curl.Stdin = strings.NewReader(body)
	output, err := curl.CombinedOutput()
	if err != nil || !strings.HasSuffix(string(output), " "+strconv.Itoa(wantStatus)) {
		c.t.Fatalf("%s %s: want status %d, got %v\n%s", method, path, wantStatus, err, output)
	}
	text, _, isJSON := strings.Cut(string(output), "\napplication/json")
	got := answer{text: text}
	if !isJSON {
		return got
	}
	if err := json.Unmarshal([]byte(text), &got); err != nil {
		c.t.Fatalf("%s %s: %v\n%s", method, path, err, text)
	}
	if got.Errors == nil || got.Warnings == nil || (len(got.Errors) == 0) != (wantStatus == 200) {
		c.t.Fatalf("%s %s: the envelope does not fit status %d\n%s", method, path, wantStatus, text)
	}
	return got
}

func (c caller) get(path string) answer {
	c.t.Helper()
	return c.call(200, "GET", path, "")
}
