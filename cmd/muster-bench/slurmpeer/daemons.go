package slurmpeer

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// logTailBytes is how much of a daemon's log an error quotes.
const logTailBytes = 1000

// hostScript gives a daemon a host name and a hosts file of its own. The shell stays as process 1, to reap orphans.
const hostScript = `set -e
printf %s "$1" >/proc/sys/kernel/hostname
mount -t proc proc /proc
mount --bind hosts /etc/hosts
shift
"$@" &
wait $!`

// hostNamespaces makes a process the init of a PID namespace. Killing it then also kills the slurmstepd processes,
// which leave their daemon's session, and their tasks.
func hostNamespaces() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS,
		Unshareflags: syscall.CLONE_NEWNS,
		Setsid:       true,
		Pdeathsig:    syscall.SIGKILL,
	}
}

// daemons are the processes of a Slurm cluster, each on a simulated host.
type daemons struct {
	dir       string
	env       []string
	processes []*exec.Cmd
	logs      []string
}

func (d *daemons) start(host string, argv ...string) error {
	log, err := os.Create(filepath.Join(d.dir, host+".out"))
	if err != nil {
		return err
	}
	defer log.Close()
	process := exec.Command("/bin/sh", slices.Concat([]string{"-c", hostScript, "sh", host}, argv)...)
	process.Dir = d.dir
	process.Env = d.env
	process.Stdout = log
	process.Stderr = log
	process.SysProcAttr = hostNamespaces()
	if err := process.Start(); err != nil {
		return fmt.Errorf("start %s: %w", argv[0], err)
	}
	d.processes = append(d.processes, process)
	d.logs = append(d.logs, log.Name())
	return nil
}

func (d *daemons) kill(host string) error {
	i := slices.Index(d.logs, filepath.Join(d.dir, host+".out"))
	if i < 0 {
		return fmt.Errorf("the cluster has no host %s", host)
	}
	return d.processes[i].Process.Kill()
}

// stop returns when every process in the daemons' namespaces is gone.
func (d *daemons) stop() error {
	var failures []error
	for _, process := range slices.Backward(d.processes) {
		if err := process.Process.Kill(); err != nil {
			failures = append(failures, fmt.Errorf("kill process %d: %w", process.Process.Pid, err))
			continue
		}
		_ = process.Wait() // reports the kill
	}
	return errors.Join(failures...)
}

// quoteLogs returns the ends of the daemons' logs as an error, because the directory is about to be removed.
func (d *daemons) quoteLogs() error {
	var tails []error
	for _, path := range d.logs {
		tail := strings.TrimSpace(subprocess.ReadFileTail(path, logTailBytes))
		if tail != "" {
			tails = append(tails, fmt.Errorf("%s ends with:\n%s", filepath.Base(path), tail))
		}
	}
	return errors.Join(tails...)
}
