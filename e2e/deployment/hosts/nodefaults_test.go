package hosts

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"
)

// siteOfNodes returns the controller c1, which has the settings, and the given nodes. All are in namespaces, so they can mount.
func siteOfNodes(t *testing.T, settings string, nodes ...string) (*Site, *Host) {
	site := InNamespaces(t)
	c1 := site.Host("c1")
	c1.Init("--no-jobs")
	c1.Must(fmt.Sprintf("echo 'settings: {%s}' >cluster.yaml && muster apply -f cluster.yaml", strings.ReplaceAll(settings, "SHARED", site.Shared)))
	for _, name := range nodes {
		site.Host(name).Must("muster join --agent-option cpus=4 --agent-option boot-id=first " + site.Token("node"))
	}
	return site, c1
}

func (h *Host) awaitOutput(line, want string) {
	h.site.t.Helper()
	h.site.Eventually(fmt.Sprintf("%s prints %q", line, want), func() bool { return strings.Contains(h.Run(line).Stdout, want) })
}

func (h *Host) remount(dir, option string) {
	h.Must(fmt.Sprintf("mount --bind %s %[1]s && mount -o remount,bind,%s %[1]s", dir, option))
}

// runRemedy runs the mount command that a message quotes.
func (h *Host) runRemedy(message string) {
	h.site.t.Helper()
	remedy := regexp.MustCompile("`([^`]*mount --bind[^`]*)`").FindStringSubmatch(message)
	if remedy == nil {
		h.site.t.Fatalf("no remedy in %q", message)
	}
	h.Must(remedy[1])
}

func TestANodeWithAnUnusableDirectoryTakesNoWorkAndFailsNoJob(t *testing.T) {
	t.Parallel()
	site, c1 := siteOfNodes(t, "prolog: SHARED/prolog", "n1")
	c1.Must(`printf '#!/bin/sh\nwhile [ -e %s/hold-$SLURMD_NODENAME ]; do sleep 0.1; done\n' $PWD >prolog && chmod +x prolog`)
	n1, n2 := site.Host("n1"), site.Host("n2")
	n2.remount(n2.Layout.Root, "noexec")
	join := "muster join --agent-option cpus=4 " + site.Token("node")
	n2.runRemedy(n2.Run(join).Stderr)
	n2.Must(join)

	for _, option := range []string{"noexec", "ro"} {
		for _, node := range []*Host{n1, n2} {
			node.remount(node.Layout.AgentDir(), option)
		}
		c1.MustAs(OrdinaryUser, "for i in 1 2 3 4 5 6 7 8; do sbatch --no-requeue -J "+option+" -o /dev/null --wrap true; done")
		c1.awaitOutput("sinfo -h -o '%T %N'", "drained n[1-2]")
		if doctor := n1.Run("muster doctor host"); doctor.Code != 1 || !regexp.MustCompile("noexec|read-only").MatchString(doctor.Stdout) {
			t.Errorf("%s: doctor says %+v", option, doctor)
		}
		if option == "noexec" {
			n1.runRemedy(n1.Run("muster doctor host").Stdout)
			n2.runRemedy(c1.Must("muster nodes show n2"))
		} else {
			n1.remount(n1.Layout.AgentDir(), "rw")
			n2.remount(n2.Layout.AgentDir(), "rw")
		}
		c1.awaitOutput("sacct -a -X -n -P -o State --name "+option, strings.Repeat("COMPLETED\n", 8))
		c1.awaitOutput("sinfo -h -o '%T %N'", "idle n[1-2]")
	}

	// n1 has prepared the script, and the job waits for the prolog of n2.
	c1.Must("touch hold-n2")
	job := c1.MustAs(OrdinaryUser, "sbatch --parsable --no-requeue -N2 -o /dev/null --wrap true")
	n1.awaitOutput("ls "+n1.Layout.AgentDir()+"/steps/"+job+".1.*", "sock")
	n1.remount(n1.Layout.AgentDir(), "noexec")
	c1.Must("rm hold-n2")
	c1.awaitOutput("sinfo -h -R -o %E", "noexec")
	n1.remount(n1.Layout.AgentDir(), "exec")
	c1.awaitOutput("sacct -X -n -P -o State -j "+job, "COMPLETED")
}

func TestTheLeaseKeeperStartsFromADirectoryThatBecameNoExec(t *testing.T) {
	t.Parallel()
	site, c1 := siteOfNodes(t, "", "n1")
	n1 := site.Host("n1")
	job := c1.MustAs(OrdinaryUser, "sbatch --parsable --requeue --wrap 'echo ready; while [ ! -e done ]; do sleep 0.1; done'")
	c1.awaitOutput("cat slurm-"+job+".out", "ready")
	n1.awaitOutput("ls "+n1.Layout.AgentDir()+"/keeper", "lock")
	n1.remount(n1.Layout.AgentDir(), "noexec")
	n1.Must("muster host stop")
	c1.awaitOutput("muster nodes show n1", "agent is away")
	c1.Must("touch done")
	c1.awaitOutput("sacct -X -n -P -o State -j "+job, "COMPLETED")
}

func TestAfterAPowerCutJobsWaitForALateNodeAndNoNodeIsCharged(t *testing.T) {
	t.Parallel()
	site, c1 := siteOfNodes(t, "", "n1", "n2", "n3")
	before := c1.MustAs(OrdinaryUser, "sbatch --parsable --requeue -N3 --wrap 'echo ready; test -e back || sleep 1000'")
	c1.awaitOutput("cat slurm-"+before+".out", "ready")
	for _, name := range []string{"c1", "n1", "n2", "n3"} {
		site.Host(name).Kill()
	}
	powerOn := func(name string) {
		host := site.Host(name)
		host.Boot()
		if name != "c1" {
			host.Must("sed -i 's/^boot-id:.*/boot-id: second/' " + host.Layout.AgentConfig())
		}
		host.Must("touch back && muster host start")
	}
	for _, name := range []string{"c1", "n1", "n2"} {
		powerOn(name)
	}
	after := c1.MustAs(OrdinaryUser, "sbatch --parsable --no-requeue -N3 --wrap true")
	c1.awaitOutput("muster nodes n3", "not responding")
	powerOn("n3")
	for _, job := range []string{before, after} {
		c1.awaitOutput("sacct -X -n -P -o State -j "+job, "COMPLETED")
	}
	if nodes := c1.Must("muster nodes --json"); regexp.MustCompile(`"faults": *\[\s*\{|"launch_?[fF]ailures": *[1-9]`).MatchString(nodes) {
		t.Errorf("a node was charged: %s", nodes)
	}
}

func TestSiteScriptsGetTheirTimeAndDrainOnlyTheirOwnNode(t *testing.T) {
	t.Parallel()
	const prologTime = 7 * time.Second
	site, c1 := siteOfNodes(t, "prolog: SHARED/prolog, epilog: SHARED/epilog, prepare_timeout: 5s", "n1", "n2")
	n1 := site.Host("n1")
	c1.Must(fmt.Sprintf(`printf '#!/bin/sh\nsleep %v\n' >prolog`, prologTime.Seconds()))
	c1.Must(`printf '#!/bin/sh\nscontrol update NodeName=$SLURMD_NODENAME State=DRAIN Reason=dirty\n' >epilog && chmod +x prolog epilog`)
	c1.MustAs(OrdinaryUser, "sbatch -N2 --wait --wrap true")
	c1.awaitOutput("sinfo -h -R -o '%E %N'", "dirty n[1-2]")

	mustRefuse(t, n1, "scontrol update NodeName=n2 State=RESUME", "not trusted")
	n1.Must("scontrol update NodeName=n1 State=RESUME")
	c1.awaitOutput("sinfo -h -n n1 -o %T", "idle")
	c1.Must("muster nodes drain n1 --reason repair")
	n1.Must("scontrol update NodeName=n1 State=DRAIN Reason=dirty")
	mustRefuse(t, n1, "scontrol update NodeName=n1 State=RESUME", "only a drain that it set itself")
	c1.Must("muster nodes resume n1")
}

func TestARestartThatWouldFailLeavesTheDaemonRunning(t *testing.T) {
	t.Parallel()
	site, c1 := siteOfNodes(t, "", "n1")
	n1 := site.Host("n1")
	for _, c := range []struct {
		host                 *Host
		daemon, option, says string
	}{
		{n1, "agent", "real-memory: 4000T", "the machine has"},
		{n1, "agent", "gres: ib=1:/dev/absent", "/dev/absent"},
		{n1, "agent", "tmp-fs: /absent", "tmp-fs"},
		{n1, "agent", "name: n2", "certificate"},
		{n1, "agent", "listen: 192.0.2.1:7802", "option listen"},
		{c1, "controller", "dir: /absent", "/absent"},
		{c1, "controller", "raft: 192.0.2.1:7801", "option raft"},
		{c1, "agent", "metrics-listen: 0.0.0.0:7801", "option metrics-listen"},
	} {
		file, status := c.host.Layout.ConfigDir()+"/"+c.daemon+".yaml", c.host.Must("muster host status")
		name, _, _ := strings.Cut(c.option, ":")
		c.host.Must(fmt.Sprintf("sed -i.good '/^%s:/d' %s && echo '%s' >>%[2]s", name, file, c.option))
		mustRefuse(t, c.host, "muster host restart "+c.daemon, c.says)
		c.host.Must(fmt.Sprintf("mv %s.good %[1]s", file))
		if after := c.host.Must("muster host status"); after != status {
			t.Errorf("%s: before\n%s\nafter\n%s", c.option, status, after)
		}
	}
	c1.Must("muster host restart")
	n1.Must("muster host restart")
}

func TestAClusterWorksOverIPv6(t *testing.T) {
	t.Parallel()
	site := InNamespaces(t)
	flags := map[string]string{}
	for i, name := range []string{"c1", "c2", "n1", "n2"} {
		address := fmt.Sprint("fd00::", i+1)
		if site.Host(name).Run("ip address add "+address+"/64 dev eth0 nodad").Code != 0 {
			t.Skip("this machine has no IPv6")
		}
		flags[name] = fmt.Sprintf("--address %s --bind-address %[1]s ", address)
	}
	c1 := site.Host("c1")
	c1.Init(flags["c1"] + "--no-jobs")
	site.Host("c2").Must("muster join " + flags["c2"] + site.Token("controller"))
	for _, name := range []string{"n1", "n2"} {
		site.Host(name).Must("muster join " + flags[name] + site.Token("node"))
	}
	if got := c1.MustAs(OrdinaryUser, "srun -N2 printenv MASTER_ADDR"); got != "fd00::3\nfd00::3" {
		t.Errorf("the tasks meet at %q", got)
	}
	if got := c1.Must("scontrol show node n1; sinfo -h -n n1 -O nodeaddr,port"); strings.Count(got, "7802") != 2 || strings.Contains(got, "]") {
		t.Errorf("the address is shown as %s", got)
	}
	c1.Must("muster doctor && muster host restart")
}
