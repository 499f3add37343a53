package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/host/exits"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// daemon is a daemon that is configured on this host.
type daemon struct {
	hostctl.Config
	kind   hostctl.Daemon
	status hostctl.Status
}

// ExamineHost checks this machine. On one that has not joined a cluster it checks what joining needs. members are the
// API and Raft addresses of the cluster's current controllers, if they are known.
func ExamineHost(ctx context.Context, host *hostctl.Host, members Members) (r Report) {
	var daemons []daemon
	r.run("daemons", func(c *check) (verified string) {
		daemons, verified = checkDaemons(ctx, c, host)
		return verified
	})
	endpoints := listHostEndpoints(daemons, members)
	probeAll(ctx, endpoints)
	r.run("ports", func(c *check) string {
		if len(daemons) == 0 && host.CheckHasConfigFiles(hostctl.Controller, hostctl.Agent) != nil {
			c.skip("no configuration file names the daemons' ports", hostctl.ConversionRemedy)
			return ""
		}
		if len(host.Configured()) == 0 {
			return checkDefaultPortsAreFree(c)
		}
		for _, e := range endpoints {
			e.checkReachable(c)
		}
		return fmt.Sprintf("this host's ports and its controllers' answer (%d tried)", len(endpoints))
	})
	r.run("clock", func(c *check) string {
		for _, e := range endpoints {
			e.checkClock(c)
		}
		return checkClockSync(c)
	})
	if len(daemons) > 0 {
		r.run("certificates", func(c *check) string {
			if errdetail.Reason(members.Err) == rpc.ReasonHostRemoved {
				c.fail(errdetail.Sentence(members.Err), "run `muster join` with a new token, or remove Muster from this host")
			}
			return checkCertificates(c, daemons)
		})
	}
	r.run("disk", func(c *check) string { return checkDisks(c, host, daemons) })

	agent, runsJobs := findComputeAgent(daemons)
	if runsJobs || len(daemons) == 0 {
		r.run("cgroups", func(c *check) string { return checkCgroups(c, "/sys/fs/cgroup") })
		r.run("exits", func(c *check) string { return checkExits(c, exits.Source(), os.Geteuid() == 0) })
		r.run("gpus", func(c *check) string { return checkGPUs(ctx, c, host.Bin+"/muster-gpu") })
		r.run("pmix", func(c *check) string { return checkPMIx(ctx, c, host.Bin+"/muster-pmix") })
		r.run("containers", func(c *check) string {
			return checkContainers(ctx, c, host.Program(hostctl.Agent), host.ConfigPath(hostctl.Agent))
		})
	}
	if runsJobs && host.UsesSystemd() {
		r.run("logind", func(c *check) string { return checkRemoveIPC(ctx, c, "busctl") })
	}
	if runsJobs && agent.status.Running {
		r.run("limits", func(c *check) string { return checkLimits(c, fmt.Sprintf("/proc/%d/limits", agent.status.PID)) })
	}
	return r
}

// Members has the addresses of a cluster's controllers.
type Members struct {
	API, Raft []string
	// Err is why the controllers did not list their members; nil if they did, or were not asked.
	Err error
}

func findComputeAgent(daemons []daemon) (daemon, bool) {
	for _, d := range daemons {
		if d.kind == hostctl.Agent && !d.Login {
			return d, true
		}
	}
	return daemon{}, false
}

func checkDaemons(ctx context.Context, c *check, host *hostctl.Host) (daemons []daemon, verified string) {
	var running []string
	for _, kind := range host.Configured() {
		config, err := host.ReadConfig(kind)
		if errors.Is(err, fs.ErrPermission) {
			c.skip("cannot read "+host.ConfigPath(kind), "run this command as root")
			continue
		}
		if err == nil {
			err = host.CheckConfigFile(ctx, kind)
		}
		if err != nil {
			c.fail(err.Error(), "correct the file: the daemon cannot start with it")
			continue
		}
		status, err := host.Status(ctx, kind)
		var trouble hostctl.Trouble
		if kind == hostctl.Controller {
			trouble = hostctl.FindTrouble(ctx, config)
		} else if hostctl.IsHung(ctx, config) {
			trouble = hostctl.Hung
		}
		switch {
		case trouble.IsQuarantine():
			c.fail(kind.Program()+" is "+string(trouble), quarantineRemedy)
		case trouble.IsStall():
			c.fail(kind.Program()+" is "+string(trouble), stallRemedy)
		case trouble == hostctl.Hung:
			c.fail(kind.Program()+": "+string(trouble), fmt.Sprintf("run `muster host restart %s`, which kills it after 90 s", kind))
		case trouble != "":
			c.warn(kind.Program()+" is not ready: "+string(trouble), "see `muster cluster status`, and its log: "+host.LogLocation(kind))
		case err != nil:
			c.skip(fmt.Sprintf("cannot tell whether %s runs: %v", kind.Program(), err), "run this command as root")
		case !status.Running:
			c.fail(kind.Program()+" is not running", "run `muster host start`; its log is "+host.LogLocation(kind))
		}
		if kind == hostctl.Agent {
			checkSocketAccess(c, config)
		}
		running = append(running, kind.Program())
		daemons = append(daemons, daemon{Config: config, kind: kind, status: status})
	}
	if err := host.CheckHasConfigFiles(hostctl.Controller, hostctl.Agent); err != nil {
		c.skip(err.Error(), hostctl.ConversionRemedy)
	} else if len(host.Configured()) == 0 {
		c.skip("there is no configuration in "+host.Layout.ConfigDir(), "run `muster init` or `muster join`")
	}
	return daemons, "configured and running: " + strings.Join(running, ", ")
}

// listHostEndpoints returns the ports of this host's running daemons, and those of the controllers that they need.
func listHostEndpoints(daemons []daemon, members Members) (endpoints []*endpoint) {
	seen := map[string]bool{"": true}
	add := func(kind portKind, addresses ...string) {
		for _, address := range addresses {
			if !seen[address] {
				seen[address] = true
				endpoints = append(endpoints, &endpoint{address: address, kind: kind})
			}
		}
	}
	add(apiPort, members.API...)
	for _, d := range daemons {
		if len(members.API) == 0 { // The file may name controllers that were replaced since.
			add(apiPort, d.Controllers...)
		}
		switch {
		case !d.status.Running || d.Login:
		case d.kind == hostctl.Controller:
			add(apiPort, d.LocalAddress())
			add(raftPort, members.Raft...)
		default:
			add(agentPort, d.LocalAddress())
		}
	}
	return endpoints
}

func checkDefaultPortsAreFree(c *check) string {
	for _, port := range []int{hostlayout.APIPort, hostlayout.RaftPort, hostlayout.AgentPort, hostlayout.KeeperPort} {
		listener, err := net.Listen("tcp", ":"+strconv.Itoa(port))
		if err != nil {
			c.warn(fmt.Sprintf("port %d is not free: %v", port, err),
				"stop the program that `ss -ltnp` names, or choose other ports (`muster init --help`)")
			continue
		}
		listener.Close()
	}
	return fmt.Sprintf("ports %d to %d are free", hostlayout.APIPort, hostlayout.KeeperPort)
}

func checkCertificates(c *check, daemons []daemon) string {
	var verified []string
	for _, d := range daemons {
		if _, err := os.ReadDir(d.TLSDir()); errors.Is(err, fs.ErrPermission) {
			c.skip("cannot read "+d.TLSDir(), "run this command as root")
			continue
		}
		report := pki.Inspect(d.TLSDir(), time.Now())
		for _, problem := range report.Problems {
			severity := Warning
			if problem.Fatal {
				severity = Failure
			}
			c.add("", severity, fmt.Sprintf("%s: %s", d.kind, problem.Cause), problem.Remedy)
		}
		verified = append(verified, fmt.Sprintf("%s: %s key, valid until %s", d.kind, report.KeyType, report.Expires.Format(time.DateOnly)))
	}
	return strings.Join(verified, "; ")
}
