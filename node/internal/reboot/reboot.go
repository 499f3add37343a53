package reboot

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"unicode"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/proto/textfmt"
)

const (
	// orderFile has the boot id and the epoch of the last order for which the program was started.
	orderFile = "reboot"
	// outputFile has the program's output. A pipe would break when the program stops the agent.
	outputFile = "reboot.log"
	// outputTailBytes is how much of the output a failure quotes, and maxFailureBytes bounds the whole: it becomes the node's reason.
	outputTailBytes = 200
	maxFailureBytes = 600
)

// Config describes a node's reboot program.
type Config struct {
	// Program is the program with its arguments.
	Program []string
	// Dir is the agent's directory.
	Dir    string
	Node   string
	BootID string
	Log    *slog.Logger
}

// Runner runs the program. It is safe for concurrent use.
type Runner struct {
	cfg Config

	mu sync.Mutex
	// epoch is that of the last order, and failure why its program failed.
	epoch   uint32
	failure string
}

// New returns a runner. It starts nothing.
func New(cfg Config) *Runner { return &Runner{cfg: cfg} }

// Run starts the program unless it was started for the order with this epoch. It does not wait. It returns why the program failed,
// or "" while it runs and after it succeeded.
func (r *Runner) Run(epoch uint32) (failure string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if epoch == r.epoch {
		return r.failure
	}
	r.epoch, r.failure = epoch, ""
	if err := r.startOnce(epoch); err != nil {
		r.fail(err.Error())
	}
	return r.failure
}

// Reset forgets the last order. The agent calls it when the node has joined: a restored cluster may use an epoch again.
func (r *Runner) Reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.epoch, r.failure = 0, ""
	if err := os.Remove(filepath.Join(r.cfg.Dir, orderFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.cfg.Log.Warn("cannot remove the record of the last reboot", "err", err)
	}
}

func (r *Runner) startOnce(epoch uint32) error {
	path := filepath.Join(r.cfg.Dir, orderFile)
	order := fmt.Sprintf("%s %d\n", r.cfg.BootID, epoch)
	recorded, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the record of the last reboot: %w", err)
	}
	if string(recorded) == order {
		r.cfg.Log.Info("the reboot program was started before the agent restarted; waiting for the reboot")
		return nil
	}
	if err := atomicfile.Write(path, []byte(order), 0o600); err != nil {
		return fmt.Errorf("record the reboot: %w", err)
	}
	output, err := os.OpenFile(filepath.Join(r.cfg.Dir, outputFile), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("create the reboot program's log: %w", err)
	}
	defer output.Close()

	r.cfg.Log.Info("rebooting the node at an operator's request", "program", strings.Join(r.cfg.Program, " "))
	cmd := exec.Command(r.cfg.Program[0], r.cfg.Program[1:]...)
	cmd.Env = append(os.Environ(), "SLURM_NODE_NAME="+r.cfg.Node)
	cmd.Stdout, cmd.Stderr = output, output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	// Nothing waits for this goroutine: the program may be waiting for the agent to exit.
	go r.awaitExit(cmd, epoch)
	return nil
}

func (r *Runner) awaitExit(cmd *exec.Cmd, epoch uint32) {
	_ = cmd.Wait() // The exit code says the same.
	code := cmd.ProcessState.ExitCode()
	if code <= 0 { // -1 is a signal, which is how a shutdown ends every process.
		return
	}
	failure := fmt.Sprintf("%s exited with code %d", filepath.Base(r.cfg.Program[0]), code)
	output := subprocess.ReadFileTail(filepath.Join(r.cfg.Dir, outputFile), outputTailBytes)
	if tail := strings.TrimSpace(output); tail != "" {
		failure += ": " + tail
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.epoch == epoch {
		r.fail(failure)
	}
}

// fail records a failure as one printable line. r.mu is held.
func (r *Runner) fail(why string) {
	why = textfmt.Truncate(why, maxFailureBytes, "")
	words := strings.FieldsFunc(why, func(c rune) bool { return unicode.IsSpace(c) || !unicode.IsPrint(c) })
	r.failure = strings.Join(words, " ")
	r.cfg.Log.Error("the reboot failed", "err", r.failure)
}
