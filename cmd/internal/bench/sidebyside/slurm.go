package sidebyside

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	slurmStartTimeout      = time.Minute
	slurmStartPollInterval = 100 * time.Millisecond
	// logTailBytes is how much of a daemon's log an error quotes.
	logTailBytes = 1000

	controllerHost    = "ctl"
	controllerAddress = "127.0.0.11"
)

var errSlurmStartTimeout = fmt.Errorf("the cluster did not start within %v", slurmStartTimeout)

// slurmConf leaves the scheduler, its timers and the saving of state at their defaults. It sets only what a cluster of
// declared nodes on one machine needs, and a job limit above the long queue.
const slurmConf = `ClusterName=peer
SlurmctldHost=%[2]s(%[3]s)
SlurmctldPort=%[4]d
SlurmUser=root
AuthInfo=socket=%[1]s/munge.sock
CommunicationParameters=NoCtldInAddrAny,NoInAddrAny
StateSaveLocation=%[1]s/state
SlurmdSpoolDir=%[1]s/spool.%%n
SlurmctldPidFile=%[1]s/ctl.pid
SlurmdPidFile=%[1]s/%%n.pid
SlurmctldLogFile=%[1]s/ctl.log
SlurmdLogFile=%[1]s/%%n.log
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
SelectType=select/cons_tres
SelectTypeParameters=CR_Core
MpiDefault=none
SlurmdParameters=config_overrides
GresTypes=gpu
PropagateResourceLimits=NONE
MaxJobCount=200000
%[5]sPartitionName=main Nodes=ALL Default=YES MaxTime=INFINITE State=UP
`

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

func (*slurm) name() string { return "Slurm" }

func (s *slurm) start(ctx context.Context, dir string) (_ *cluster, err error) {
	if err := writeSlurmFiles(dir); err != nil {
		return nil, fmt.Errorf("write the configuration: %w", err)
	}
	env := append(neutralEnvironment(), "PATH="+systemPath, "SLURM_CONF="+filepath.Join(dir, "slurm.conf"))
	daemons := &slurmDaemons{dir: dir, env: env}
	c := &cluster{commands: s.programs, env: env, dir: dir, stop: daemons.stop}
	c.api = slurmAPI{cluster: c, submitter: s.submitter}
	defer func() {
		if errors.Is(err, errSlurmStartTimeout) {
			err = errors.Join(err, daemons.quoteLogs())
		}
		if err != nil {
			err = errors.Join(err, daemons.stop())
		}
	}()
	ctx, cancel := context.WithTimeoutCause(ctx, slurmStartTimeout, errSlurmStartTimeout)
	defer cancel()

	socket := filepath.Join(dir, "munge.sock")
	err = daemons.start("munge", s.programs["munged"], "--foreground", "--force", "--socket="+socket,
		"--key-file="+dir+"/munge.key", "--pid-file="+dir+"/munge.pid", "--seed-file="+dir+"/munge.seed")
	if err != nil {
		return nil, err
	}
	if err := awaitCondition(ctx, func() bool { return acceptsConnections(socket) }); err != nil {
		return nil, err
	}
	if err := daemons.start(controllerHost, s.programs["slurmctld"], "-D"); err != nil {
		return nil, err
	}
	for node := 1; node <= nodeCount; node++ {
		if err := daemons.start(nodeName(node), s.programs["slurmd"], "-D"); err != nil {
			return nil, err
		}
	}
	allNodesAreIdle := func() bool {
		output, _, err := c.runCommand(ctx, "sinfo -h -o %t,%D")
		return err == nil && output == fmt.Sprintf("idle,%d\n", nodeCount)
	}
	return c, awaitCondition(ctx, allNodesAreIdle)
}

func nodeName(node int) string { return fmt.Sprintf("n%d", node) }

func writeSlurmFiles(dir string) error {
	controllerPort, err := findFreePort(controllerAddress)
	if err != nil {
		return err
	}
	hosts := fmt.Sprintf("127.0.0.1 localhost\n%s %s\n", controllerAddress, controllerHost)
	nodes := ""
	for node := 1; node <= nodeCount; node++ {
		address := fmt.Sprintf("127.0.1.%d", node)
		port, err := findFreePort(address)
		if err != nil {
			return err
		}
		hosts += fmt.Sprintf("%s %s\n", address, nodeName(node))
		nodes += fmt.Sprintf("NodeName=%s NodeAddr=%s Port=%d CPUs=%d RealMemory=8000 Gres=gpu:h100:%d\n",
			nodeName(node), address, port, cpusPerNode, gpusPerNode)
	}
	// slurmd wants a character device for each GPU: these are copies of /dev/null.
	for gpu := range gpusPerNode {
		if err := unix.Mknod(fmt.Sprintf("%s/nvidia%d", dir, gpu), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))); err != nil {
			return fmt.Errorf("create the device file of a declared GPU: %w", err)
		}
	}
	write := func(name, content string, mode os.FileMode) error {
		return os.WriteFile(filepath.Join(dir, name), []byte(content), mode)
	}
	return errors.Join(
		write("slurm.conf", fmt.Sprintf(slurmConf, dir, controllerHost, controllerAddress, controllerPort, nodes), 0o644),
		write("gres.conf", fmt.Sprintf("AutoDetect=off\nName=gpu Type=h100 File=%s/nvidia[0-%d]\n", dir, gpusPerNode-1), 0o644),
		write("hosts", hosts, 0o644),
		write("munge.key", rand.Text()+rand.Text(), 0o600),
	)
}

func findFreePort(address string) (int, error) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(address)})
	if err != nil {
		return 0, err
	}
	defer listener.Close()
	return listener.Addr().(*net.TCPAddr).Port, nil
}

func acceptsConnections(socket string) bool {
	connection, err := net.Dial("unix", socket)
	if err != nil {
		return false
	}
	return connection.Close() == nil
}

func awaitCondition(ctx context.Context, holds func() bool) error {
	for !holds() {
		if err := pause(ctx, slurmStartPollInterval); err != nil {
			return err
		}
	}
	return nil
}

// slurmDaemons are the processes of a Slurm cluster, each on a simulated host.
type slurmDaemons struct {
	dir       string
	env       []string
	processes []*exec.Cmd
	logs      []string
}

func (d *slurmDaemons) start(host string, argv ...string) error {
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

// stop returns when every process in the daemons' namespaces is gone.
func (d *slurmDaemons) stop() error {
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
func (d *slurmDaemons) quoteLogs() error {
	var tails []error
	for _, path := range d.logs {
		text, _ := os.ReadFile(path)
		tail := strings.TrimSpace(string(text[max(0, len(text)-logTailBytes):]))
		if tail != "" {
			tails = append(tails, fmt.Errorf("%s ends with:\n%s", filepath.Base(path), tail))
		}
	}
	return errors.Join(tails...)
}
