package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
)

const (
	// agentsPerProcess keeps a process below 20,000 open files: an agent has a port, and connections to controllers, peers and srun.
	agentsPerProcess = 500
	// lightAgentsPerProcess keeps garbage collections short, which hold up all agents of a process.
	lightAgentsPerProcess = 1000
	// hostNiceness gives a session a fifth of the usual weight.
	hostNiceness = "7"
	// joinsAtOnce bounds the agents that have begun to join and have no lease yet.
	joinsAtOnce = 128
	// lightJoinsAtOnce lets 20,000 agents join within minutes: the planner sorts all nodes again after each batch.
	lightJoinsAtOnce = 1024
	// censusInterval is the pause between two looks at the agents, and agentsPatience how long the last agent is waited for.
	censusInterval   = 500 * time.Millisecond
	agentsPatience   = 10 * time.Minute
	progressInterval = 10 * time.Second
)

// fleet is the processes that host the simulated agents.
type fleet struct {
	agents int
	// gpus, isLight and isWide are as in hostConfig. Light agents connect to the leader, unless they are wide: those spread over all
	// controllers, as real agents do.
	gpus            int
	isLight, isWide bool
	hosts           []hostProcess
	// dir has the agents' certificates.
	dir string
	// say reports progress, which it last did at saidAt.
	say    func(format string, args ...any)
	saidAt time.Time
}

type hostProcess struct {
	cmd      *exec.Cmd
	requests *json.Encoder
	answers  *json.Decoder
}

// start starts the processes, whose agents then join. The caller calls stop, also after an error.
func (f *fleet) start(ctx context.Context, r *run) error {
	status, err := r.cluster.Status(ctx)
	if err != nil {
		return err
	}
	// Thousands of new files on the controllers' disk could hold up their fsyncs.
	if f.dir, err = os.MkdirTemp("/dev/shm", "muster-bench-"); err != nil {
		f.dir = filepath.Join(r.cluster.Dir(), "simulated")
	}
	config := hostConfig{Dir: f.dir, CADir: filepath.Join(r.cluster.Dir(), "ca"), GPUs: f.gpus, IsLight: f.isLight, IsWide: f.isWide}
	if config.HeapBytes = heapBytes(f.agents); f.isLight && f.isWide {
		config.HeapBytes = min(config.HeapBytes, heapPerLightAgent)
	}
	for _, p := range status.Processes {
		isWanted := !f.isLight || f.isWide || p.Name == status.Leader
		if p.Role == localcluster.RoleController && isWanted {
			config.Controllers = append(config.Controllers, p.Address)
		}
	}
	perProcess, atOnce := agentsPerProcess, joinsAtOnce
	if f.isLight {
		perProcess = lightAgentsPerProcess
	}
	if f.isLight && f.isWide {
		atOnce = min(lightJoinsAtOnce, f.agents/8)
	}
	for config.Last < f.agents {
		config.First = config.Last + 1
		config.Last = min(config.Last+perProcess, f.agents)
		config.JoinsAtOnce = max(1, atOnce*(config.Last-config.First+1)/f.agents)
		if err := f.startHost(config); err != nil {
			return fmt.Errorf("start a process for simulated agents: %w", err)
		}
	}
	return nil
}

func (f *fleet) startHost(config hostConfig) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	// Real agents have CPUs of their own, so busy controllers must not starve these. Linux shares the CPUs among sessions
	// first, and each controller has its own. One thread spares the idle ones' search for work.
	cmd := exec.Command(self, HostAgentsCommand)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	// Ten of them get about as much CPU as two controllers. A kernel without this file shares the CPUs among threads instead.
	if hasFewHosts := config.IsLight && config.IsWide && f.agents < 5*lightAgentsPerProcess; !hasFewHosts {
		_ = os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", cmd.Process.Pid), []byte(hostNiceness), 0)
	}
	host := hostProcess{cmd: cmd, requests: json.NewEncoder(in), answers: json.NewDecoder(out)}
	f.hosts = append(f.hosts, host)
	return host.requests.Encode(config)
}

func (f *fleet) stop() {
	for _, host := range f.hosts {
		_ = host.cmd.Process.Kill() // it has nothing to save
		_ = host.cmd.Wait()
	}
	_ = os.RemoveAll(f.dir)
}

func (f *fleet) takeCensus(request censusRequest) (census, error) {
	return takeCensus(f.hosts, request)
}

func takeCensus(hosts []hostProcess, request censusRequest) (census, error) {
	total := newCensus()
	for _, host := range hosts {
		if err := host.requests.Encode(request); err != nil {
			return total, fmt.Errorf("ask a process of simulated agents: %w", err)
		}
	}
	for _, host := range hosts {
		var share census
		if err := host.answers.Decode(&share); err != nil {
			return total, fmt.Errorf("read from a process of simulated agents: %w", err)
		}
		total.add(share)
	}
	return total, nil
}

// collectGarbage has one process after the other do so. Left alone, their heaps would all fill up in the same second of a fault.
func (f *fleet) collectGarbage() error {
	for _, host := range f.hosts {
		if _, err := takeCensus([]hostProcess{host}, censusRequest{Collect: true}); err != nil {
			return err
		}
	}
	return nil
}

// awaitAll waits until count includes every agent. what completes the error's "N of M agents".
func (f *fleet) awaitAll(ctx context.Context, request censusRequest, what string, count func(census) int) error {
	ctx, cancel := context.WithTimeout(ctx, agentsPatience)
	defer cancel()
	for {
		now, err := f.takeCensus(request)
		if err != nil || count(now) >= f.agents {
			return err
		}
		if time.Since(f.saidAt) > progressInterval {
			f.saidAt = time.Now()
			f.say("%d of %d %s; %d of %d Syncs failed, %d leases expired", count(now), f.agents, what, now.FailedSyncs, now.Syncs, now.ExpiredLeases)
		}
		if err := rest(ctx, censusInterval); err != nil {
			return fmt.Errorf("%d of %d simulated agents %s: %w", count(now), f.agents, what, err)
		}
	}
}

// usage adds up the CPU time and the resident memory of the processes.
func (f *fleet) usage() (usage, error) {
	var total usage
	for _, host := range f.hosts {
		u, err := usageOf(host.cmd.Process.Pid)
		if err != nil {
			return total, err
		}
		total.cpu += u.cpu
		total.presentMB += u.presentMB
	}
	return total, nil
}
