package slurmpeer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
)

const (
	// startTimeout covers the creation of slurmdbd's tables on a busy machine; on a quiet one the start takes seconds.
	startTimeout      = 2 * time.Minute
	startPollInterval = 100 * time.Millisecond
)

var errStartTimeout = fmt.Errorf("the cluster did not start within %v", startTimeout)

// Config describes a cluster.
type Config struct {
	// Dir is an empty directory whose name is short enough for Unix sockets.
	Dir string
	// Programs has the files of sinfo and of the Daemons, and with Accounting those of the AccountingPrograms.
	Programs Programs
	// Env is the environment of the daemons, without SLURM_CONF.
	Env []string
	// Nodes are named n1, n2, and so on. Each declares CPUs, MemoryMB and GPUs of type h100.
	Nodes, CPUs, MemoryMB, GPUs int
	// NodeSettings are further keys of each node's line.
	NodeSettings string
	// Settings are further lines of slurm.conf. They must define the partitions.
	Settings string
	// Accounting adds slurmdbd and a MariaDB server. It needs OwnNetwork.
	Accounting bool
	// OwnNetwork says that the cluster is alone in a network namespace. Its daemons then listen on fixed ports of every address,
	// without which slurmd cannot reach an srun inside a job, nor slurmdbd the controller.
	OwnNetwork bool
}

// Cluster is a running cluster.
type Cluster struct {
	// Env is Config.Env with the variable that points Slurm's commands to the cluster.
	Env []string

	config  Config
	daemons *daemons
}

// Start starts a cluster and waits until all nodes are idle. After an error nothing is left running.
func Start(ctx context.Context, config Config) (*Cluster, error) {
	ports, err := writeFiles(config)
	if err != nil {
		return nil, fmt.Errorf("write the configuration: %w", err)
	}
	env := append(slices.Clone(config.Env), "SLURM_CONF="+filepath.Join(config.Dir, "slurm.conf"))
	// slurmdbd has no setting for the database's socket.
	daemonEnv := append(slices.Clone(env), "MYSQL_UNIX_PORT="+databaseSocket(config.Dir))
	c := &Cluster{Env: env, config: config, daemons: &daemons{dir: config.Dir, env: daemonEnv}}

	ctx, cancel := context.WithTimeoutCause(ctx, startTimeout, errStartTimeout)
	defer cancel()
	err = c.startDaemons(ctx, ports)
	if err == nil {
		return c, nil
	}
	if errors.Is(err, errStartTimeout) {
		err = errors.Join(err, c.daemons.quoteLogs())
	}
	return nil, errors.Join(err, c.Stop())
}

// Stop kills the daemons and all jobs, and returns when they are gone.
func (c *Cluster) Stop() error { return c.daemons.stop() }

// KillNode kills every process of a node at once, as a power failure does.
func (c *Cluster) KillNode(name string) error { return c.daemons.kill(name) }

func (c *Cluster) startDaemons(ctx context.Context, ports ports) error {
	dir, programs := c.config.Dir, c.config.Programs
	socket := filepath.Join(dir, "munge.sock")
	err := c.startServer(ctx, "unix", socket, "munge", programs["munged"], "--foreground", "--force", "--socket="+socket,
		"--key-file="+dir+"/munge.key", "--pid-file="+dir+"/munge.pid", "--seed-file="+dir+"/munge.seed")
	if err != nil {
		return err
	}
	if c.config.Accounting {
		if err := c.startAccounting(ctx, ports.accounting); err != nil {
			return err
		}
	}
	// A slurmd that finds no controller waits for seconds before it tries again.
	address := net.JoinHostPort(controllerAddress, strconv.Itoa(ports.controller))
	if err := c.startServer(ctx, "tcp", address, controllerHost, programs["slurmctld"], "-D"); err != nil {
		return err
	}
	for node := 1; node <= c.config.Nodes; node++ {
		if err := c.daemons.start(nodeName(node), programs["slurmd"], "-D"); err != nil {
			return err
		}
	}
	return awaitCondition(ctx, func() bool {
		sinfo := exec.CommandContext(ctx, programs["sinfo"], "-h", "-o", "%t,%D")
		sinfo.Env = c.Env
		output, err := sinfo.Output()
		return err == nil && string(output) == fmt.Sprintf("idle,%d\n", c.config.Nodes)
	})
}

// startServer starts a daemon, and waits until it listens at an address.
func (c *Cluster) startServer(ctx context.Context, network, address, host string, argv ...string) error {
	if err := c.daemons.start(host, argv...); err != nil {
		return err
	}
	return awaitCondition(ctx, func() bool {
		connection, err := net.Dial(network, address)
		return err == nil && connection.Close() == nil
	})
}

func awaitCondition(ctx context.Context, holds func() bool) error {
	for !holds() {
		if !wake.Sleep(ctx, startPollInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}
