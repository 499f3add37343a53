package manual

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// The directories as the pages show them.
const (
	shownHome    = "/home/alice"
	shownCluster = "/tmp/muster"
)

// commandTimeout ends a command that hangs. It is far above what any command takes on a busy machine.
const commandTimeout = 3 * time.Minute

// shell is the reader's terminal: one bash that keeps its variables and functions from command to command.
type shell struct {
	root     string // holds home, the cluster's directory, and the current command and its output
	home     string
	process  *exec.Cmd
	input    io.Writer
	statuses *bufio.Reader
	status   int // of the previous command, for $?
	toReal   *strings.Replacer
	toShown  *strings.Replacer
}

// startShell starts bash in an empty directory. When the test ends, it stops the shell and its cluster, if any.
func startShell(t *testing.T) *shell {
	t.Helper()
	bin := cluster.Bin(t)
	root, err := os.MkdirTemp("", "muster-manual-") // t.TempDir is too long for the agents' sockets.
	must(t, err)
	root, err = filepath.EvalSymlinks(root)
	must(t, err)
	home, clusterDir := filepath.Join(root, "home"), filepath.Join(root, "cluster")
	must(t, os.Mkdir(home, 0o755))

	process := exec.Command("bash", "--norc", "--noprofile")
	process.Dir = home
	process.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "HOME=" + home, "LC_ALL=C", "TZ=UTC"}
	process.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := process.StdinPipe()
	must(t, err)
	statuses, err := process.StdoutPipe()
	must(t, err)
	must(t, process.Start())

	s := &shell{
		root:     root,
		home:     home,
		process:  process,
		input:    input,
		statuses: bufio.NewReader(statuses),
		toReal:   strings.NewReplacer(shownHome, home, shownCluster, clusterDir),
		toShown:  strings.NewReplacer(home, shownHome, clusterDir, shownCluster),
	}
	t.Cleanup(func() {
		s.kill()
		_ = process.Wait() // It reports the kill.
		stopCluster(t, bin, clusterDir)
		if t.Failed() {
			t.Logf("files and cluster logs are kept in %s", root)
			return
		}
		must(t, os.RemoveAll(root))
	})
	return s
}

func stopCluster(t *testing.T, bin, dir string) {
	if _, err := os.Stat(dir); err != nil {
		return
	}
	output, err := exec.Command(filepath.Join(bin, "muster"), "dev", "down", "--dir", dir).CombinedOutput()
	if err != nil {
		t.Errorf("muster dev down: %v\n%s", err, output)
	}
}

func (s *shell) kill() {
	_ = syscall.Kill(-s.process.Process.Pid, syscall.SIGKILL) // The group may be gone already.
}

// run runs a command and returns its output, with directories as the pages show them. It sets s.status.
func (s *shell) run(text string) ([]string, error) {
	script, log := filepath.Join(s.root, "command"), filepath.Join(s.root, "output")
	if err := os.WriteFile(script, []byte(s.toReal.Replace(text)+"\n"), 0o644); err != nil {
		return nil, err
	}
	if err := os.WriteFile(log, nil, 0o644); err != nil {
		return nil, err
	}
	timeout := time.AfterFunc(commandTimeout, s.kill)
	defer timeout.Stop()
	if _, err := fmt.Fprintf(s.input, "(exit %d); . '%s' </dev/null >>'%s' 2>&1; echo $?\n", s.status, script, log); err != nil {
		return nil, fmt.Errorf("send the command to bash: %w", err)
	}
	_, statusErr := fmt.Fscanln(s.statuses, &s.status)
	output, err := os.ReadFile(log)
	if statusErr != nil {
		err = fmt.Errorf("bash exited, or the command ran longer than %v: %w", commandTimeout, statusErr)
	}
	return outputLines(s.toShown.Replace(string(output))), err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
