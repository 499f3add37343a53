package hostrun

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/daemonconfig"
	"github.com/muster-hpc/muster/cmd/internal/daemon/eviction"
	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/ops/host/smallfile"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Environment variables of a compute node.
const (
	nodeNameVariable  = "MUSTER_NODE_NAME"
	joinTokenVariable = "MUSTER_JOIN_TOKEN"
	gpuProbeVariable  = "MUSTER_GPU_PROBE"
)

// NodeOptions describe a compute node.
type NodeOptions struct {
	Options
	// TokenFile has the join token; empty means $MUSTER_JOIN_TOKEN.
	TokenFile string
	// GracePeriod is the time between SIGTERM and SIGKILL.
	GracePeriod time.Duration
	Topology    Topology
}

// RunNode runs a compute node until its agent exits, or until ctx has ended and the node's jobs have had their notice.
func RunNode(ctx context.Context, host *hostctl.Host, o NodeOptions) error {
	o.Settings.Name = cmp.Or(o.Settings.Name, os.Getenv(nodeNameVariable))
	if o.GracePeriod < eviction.MinGracePeriod {
		return fmt.Errorf("--grace-period must be at least %v", eviction.MinGracePeriod)
	}
	token, err := takeToken(o.TokenFile)
	if err != nil {
		return err
	}
	return run(ctx, host, o.Options, func(ctx context.Context, r *runner) error {
		r.settings.Controllers = token.Controllers
		if err := r.describeContainer(); err != nil {
			return err
		}
		if err := r.describeDriver(ctx); err != nil {
			return err
		}
		if err := r.describeTopology(ctx, o.Topology); err != nil {
			return err
		}
		agent, err := r.startAgent(ctx, func(ctx context.Context, tlsDir string) error { return r.joinAsNode(ctx, token, tlsDir) })
		if err != nil {
			return err
		}
		<-ctx.Done()
		r.probes.markStopping()
		if r.alive.Err() == nil {
			node := eviction.Node{
				Name: r.settings.Name, Controllers: agent.Controllers, Log: r.log,
				TLSDir: agent.TLSDir(), AgentAddress: agent.LocalAddress(),
			}
			node.Evict(r.alive, "its container is being stopped", o.GracePeriod)
		}
		return nil
	})
}

// takeToken removes the token from the environment, which the daemons inherit.
func takeToken(path string) (enroll.Token, error) {
	text := os.Getenv(joinTokenVariable)
	if err := os.Unsetenv(joinTokenVariable); err != nil {
		return enroll.Token{}, err
	}
	if path != "" {
		content, err := smallfile.Read(path, smallfile.MaxCredentialBytes)
		if err != nil {
			return enroll.Token{}, fmt.Errorf("--token-file: %w", err)
		}
		text = string(content)
	}
	if text == "" {
		return enroll.Token{}, errors.New("a node needs a join token: put it in the file of --token-file, or in $" + joinTokenVariable)
	}
	token, err := enroll.ParseToken(text)
	if err == nil && token.Role != enroll.Node {
		err = fmt.Errorf("the join token is for the role %s: create one with `muster join-token create --role node`", enroll.RoleName(token.Role))
	}
	return token, err
}

func (r *runner) joinAsNode(ctx context.Context, token enroll.Token, tlsDir string) error {
	_, err := enroll.Join(ctx, enroll.Request{Token: token, Name: r.settings.Name, AgentTLSDir: tlsDir})
	if reason := errdetail.Reason(err); strings.HasPrefix(reason, "JOIN_TOKEN_") || strings.HasPrefix(reason, "HOST") {
		return finalError{err}
	}
	return err
}

// describeContainer makes the agent report the container instead of the machine. The operator's own options win.
func (r *runner) describeContainer() error {
	limits, err := readLimits(os.Getenv, os.DirFS("/"))
	if err != nil {
		return err
	}
	bootID, err := readContainerBootID()
	if err != nil {
		return err
	}
	r.defaultAgentOption("boot-id", bootID)
	if err := searchMountedDriver(mountedDriverDir); err != nil {
		return err
	}
	r.defaultAgentOption("task-variables", strings.Join(listTaskVariables(os.Getenv), ","))
	// Declared CPUs also turn off CPU binding, which suits shared CPUs, and cgroups, which could lie outside the container's own.
	r.defaultAgentOption("cpus", strconv.Itoa(limits.offeredCPUs()))
	if limits.memoryMB > 0 && !r.hasAgentOption("memory") && !r.hasAgentOption("real-memory") {
		if limits.memoryMB <= memoryReserveMB {
			return fmt.Errorf("the memory limit of %d MiB leaves nothing for jobs: Muster keeps %d MiB; raise the limit", limits.memoryMB, memoryReserveMB)
		}
		r.defaultAgentOption("real-memory", fmt.Sprintf("%dM", limits.memoryMB-memoryReserveMB))
	}
	// They turn off GPU detection too, unless the probe is named.
	probe := r.host.Program("gpu")
	if exists(probe) && !r.hasAgentOption("gpus") && os.Getenv(gpuProbeVariable) == "" {
		r.defaultAgentOption("gpu-probe", probe)
	}
	return nil
}

func (r *runner) hasAgentOption(name string) bool {
	return slices.ContainsFunc(r.settings.AgentOptions, func(option string) bool {
		given, _, _ := strings.Cut(option, "=")
		return daemonconfig.NormalizeName(given) == name
	})
}

func (r *runner) defaultAgentOption(name, value string) {
	if !r.hasAgentOption(name) {
		r.settings.AgentOptions = append(r.settings.AgentOptions, name+"="+value)
	}
}

// readContainerBootID identifies the life of this PID namespace, with which all jobs end. The kernel's boot id would not do: the
// cluster refuses a node that returns with an earlier boot id, as one does whose pod comes back to an earlier machine.
func readContainerBootID() (string, error) {
	kernel, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", fmt.Errorf("read the boot id: %w", err)
	}
	namespace, err := os.Readlink("/proc/self/ns/pid")
	if err != nil {
		return "", fmt.Errorf("identify the PID namespace: %w", err)
	}
	first, err := procstat.Read(1)
	if err != nil {
		return "", fmt.Errorf("read the start time of process 1: %w", err)
	}
	hash := sha256.Sum256(fmt.Appendf(kernel, "%s %d", namespace, first.StartTicks))
	return fmt.Sprintf("%x", hash[:16]), nil
}
