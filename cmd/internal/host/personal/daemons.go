package personal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/startcheck"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// restartPause follows a daemon's exit. Slurm may send its SIGTERM to every process of a step.
	restartPause = 200 * time.Millisecond
	// A daemon that exits within shortRun so many times in a row has a lasting fault.
	shortRun, maxShortRuns = 10 * time.Second, 5
	// stopTimeout is the time from SIGTERM to SIGKILL. The controllers all leave, so none should wait to hand over.
	stopTimeout = time.Second
	// readyTimeout bounds each phase of a start, which includes loading the programs from shared storage.
	readyTimeout = 2 * time.Minute
)

// host runs the daemons that one process has on its machine.
type host struct {
	dir    runDir
	binDir string
	// localDir is on the machine's own storage, because sockets and the agent's journal must not depend on the shared one.
	localDir string
	// dataDir has local checkpoints and images, if their place has too long a path for localDir.
	dataDir string
	// agentFlags name the ports and directories that the start checks have chosen.
	agentFlags []string
	// alive ends when a daemon cannot be kept running, with that as its cause.
	alive   context.Context
	fail    context.CancelCauseFunc
	running sync.WaitGroup
}

func newHost(dir runDir) (*host, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	h := &host{dir: dir, binDir: filepath.Dir(self)}
	h.alive, h.fail = context.WithCancelCause(context.Background())
	return h, nil
}

// newLoginHost returns a host that runs no jobs. On a machine without local space it can therefore use the run directory.
func newLoginHost(dir runDir) (*host, error) {
	h, err := newHost(dir)
	if err != nil {
		return nil, err
	}
	places, finding := startcheck.ChooseLocalPlaces(startcheck.LocalCandidates())
	if h.localDir, err = os.MkdirTemp(cmp.Or(places.Agent, string(dir)), "muster-"); err != nil {
		return nil, fmt.Errorf("%w; %s; set TMPDIR to a local directory", err, finding.Message)
	}
	return h, nil
}

func (h *host) stopDaemons() {
	h.fail(nil)
	h.running.Wait()
}

func (h *host) close() error {
	h.stopDaemons()
	return errors.Join(os.RemoveAll(h.localDir), os.RemoveAll(h.dataDir))
}

// agentDir is below the private directory, because an agent opens its own to all users.
func (h *host) agentDir() string { return filepath.Join(h.localDir, "a") }
func (h *host) socket() string   { return filepath.Join(h.agentDir(), "agent.sock") }
func (h *host) agentLog() string { return filepath.Join(h.localDir, "agent.log") }

// keepAgentLog copies the agent's log to shared storage.
func (h *host) keepAgentLog(planDir, name string) {
	if h.localDir == "" {
		return
	}
	if log, err := os.ReadFile(h.agentLog()); err == nil {
		_ = os.WriteFile(filepath.Join(planDir, name+".agent.log"), log, 0o600) // The run does not depend on it.
	}
}

// keepRunning starts a daemon, and again whenever it exits.
func (h *host) keepRunning(program, logPath string, args ...string) error {
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	h.running.Go(func() {
		defer log.Close()
		runtime.LockOSThread() // The kernel sends Pdeathsig when the thread that started the process ends.
		defer runtime.UnlockOSThread()
		for shortRuns := 1; ; shortRuns++ {
			began := time.Now()
			err := h.runDaemon(program, log, args)
			if time.Since(began) > shortRun {
				shortRuns = 0
			}
			if shortRuns == maxShortRuns {
				h.fail(fmt.Errorf("%s keeps failing (%v): %s", program, err, strings.TrimSpace(subprocess.ReadFileTail(logPath, 600))))
			}
			if !wake.Sleep(h.alive, restartPause) {
				return
			}
		}
	})
	return nil
}

func (h *host) runDaemon(program string, log io.Writer, args []string) error {
	daemon := exec.CommandContext(h.alive, filepath.Join(h.binDir, program), args...)
	daemon.Env, daemon.Stdout, daemon.Stderr = h.dir.innerEnvironment(h.binDir), log, log
	daemon.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	daemon.Cancel, daemon.WaitDelay = func() error { return daemon.Process.Signal(syscall.SIGTERM) }, stopTimeout
	return daemon.Run()
}

// controller says where one of the controllers listens.
type controller struct {
	Name               string
	API, Raft, Console string
}

func controllerName(index int) string { return fmt.Sprintf("c%d", index+1) }

func controllerDirs(stateDir string) (dirs []string) {
	for i := range controllerCount {
		dirs = append(dirs, filepath.Join(stateDir, controllerName(i)))
	}
	return dirs
}

// planController chooses free ports, so that several clusters can share the machine.
func planController(index int, address string, ports *startcheck.Ports) (controller, error) {
	addresses, err := ports.Choose(address, 3)
	if err != nil {
		return controller{}, err
	}
	return controller{Name: controllerName(index), API: addresses[0], Raft: addresses[1], Console: addresses[2]}, nil
}

// listenAddress leaves a name out: on its own host it may mean loopback.
func listenAddress(address string) string {
	if host, port, _ := net.SplitHostPort(address); net.ParseIP(host) == nil {
		return ":" + port
	}
	return address
}

// startController starts one with its state below stateDir. all are the API addresses of all controllers.
func (h *host) startController(c controller, stateDir, logDir string, all []string, flags ...string) error {
	dataDir := filepath.Join(stateDir, c.Name)
	address, _, _ := net.SplitHostPort(c.API)
	if err := h.dir.certify(dataDir, c.Name, rpc.RoleController, address); err != nil {
		return err
	}
	return h.keepRunning("muster-controller", filepath.Join(logDir, c.Name+".log"), append(flags,
		"--dir="+dataDir, "--name="+c.Name, "--join="+strings.Join(all, ","),
		"--listen="+listenAddress(c.API), "--advertise="+c.API, "--raft="+listenAddress(c.Raft), "--raft-advertise="+c.Raft,
		"--console-listen="+listenAddress(c.Console), "--console-url=https://"+c.Console)...)
}

func (h *host) startAgent(name string, controllers []string, flags ...string) error {
	flags = append(flags, h.agentFlags...)
	return h.keepRunning("muster-agent", h.agentLog(), append(flags, "--dir="+h.agentDir(), "--name="+name, "--controllers="+strings.Join(controllers, ","))...)
}

const loginName = "muster-login"

// logIn starts an agent that is no node, through which this user's commands reach the cluster.
func (h *host) logIn(ctx context.Context, controllers []string) (*client.Client, error) {
	if err := h.dir.certify(h.agentDir(), loginName, rpc.RoleNode, "localhost"); err != nil {
		return nil, err
	}
	if err := h.startAgent(loginName, controllers, "--login"); err != nil {
		return nil, err
	}
	return h.connect(ctx)
}

func (h *host) connect(ctx context.Context) (*client.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	defer context.AfterFunc(h.alive, cancel)()
	for {
		_, err := os.Stat(h.socket())
		if err == nil {
			var api *client.Client
			if api, err = client.Open(ctx, client.Config{Socket: h.socket(), Patient: true}); err == nil {
				return api, nil
			}
		}
		if !wake.Sleep(ctx, pollInterval) {
			return nil, errors.Join(context.Cause(h.alive), fmt.Errorf("reach the controllers: %w", err))
		}
	}
}

// command returns one that uses this host's agent.
func (h *host) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, program, args...)
	command.Env = append(h.dir.innerEnvironment(h.binDir), client.SocketVariable+"="+h.socket(), DirVariable+"="+string(h.dir))
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	return command
}
