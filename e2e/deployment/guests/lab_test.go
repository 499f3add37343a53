//go:build integration

package guests

import (
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/sandbox"
	"github.com/muster-hpc/muster/e2e/deployment/hosts"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/e2e/harness/manualpage"
)

// The directory's ordinary user, who runs all jobs.
const (
	researcher   = "researcher"
	researcherID = "1500005001"
)

type stage struct {
	name  string
	check func(lab)
	lease time.Duration
}

const (
	defaultLease = 10 * time.Second
	// longLease is for stages that restart a daemon under a job. An emulated agent can take 20 s to start.
	longLease = 30 * time.Second
)

// stages run in this order on one cluster, and each leaves it idle. Any selection works.
var stages = []stage{
	{"upgrade", checkUpgrade, longLease},
	{"ssh", checkSSH, longLease},
	{"agent-outages", checkAgentOutages, longLease},
	{"adoption", checkAdoption, longLease},
	{"server-outages", checkServerOutages, longLease},
	{"limits", checkLimits, defaultLease},
	{"accounting", checkAccounting, defaultLease},
	{"container", checkContainer, defaultLease},
	{"qualify", checkQualification, defaultLease},
	{"recovery-cases", checkRecoveryCases, longLease},
	{"nfs-cache", checkStaleNFSCache, defaultLease},
	{"set-aside", checkSetAside, defaultLease},
	{"power-off", checkPowerOff, defaultLease},
	{"pause", checkPause, defaultLease},
	{"clocks", checkClocks, defaultLease},
	{"reboot", checkReboot, longLease},
	{"cgroup-v1", checkCgroupV1, longLease},
	{"removal", checkRemoval, defaultLease},
	{"arm64", checkArm64, defaultLease},
}

func TestMusterOnRealHosts(t *testing.T) {
	selected := selectStages(t)
	isSelected := func(name string) bool {
		return slices.ContainsFunc(selected, func(s stage) bool { return s.name == name })
	}
	buildImage(t, amd64)
	firstPackages := buildPackages(t, amd64)
	if isSelected("upgrade") {
		firstPackages = buildRelease(t)
	}
	if isSelected("arm64") {
		buildImage(t, arm64)
		buildPackages(t, arm64)
	}
	sandbox.Run(t, func(sandbox.Cgroup) {
		l := newLab(t, "/run")
		l.connect()
		if selected[0].name != "arm64" {
			l.boot()
			l.install(firstPackages)
		}
		l.runStages(selected)
	})
}

func selectStages(t *testing.T) []stage {
	selection := os.Getenv("MUSTER_TEST_STAGES")
	switch {
	case selection == "":
		t.Skip("boots QEMU guests: run `make test-hosts`")
	case runtime.GOARCH != string(amd64) || os.Geteuid() != 0:
		t.Fatal("needs root on an amd64 machine")
	case selection == "all":
		return stages
	}
	names := strings.Split(selection, ",")
	selected := slices.DeleteFunc(slices.Clone(stages), func(s stage) bool { return !slices.Contains(names, s.name) })
	if len(selected) != len(names) {
		t.Fatalf("STAGES=%s has an unknown stage; see e2e/deployment/guests/lab_test.go", selection)
	}
	return selected
}

// lab is the cluster of guests, as one test or subtest uses it.
type lab struct {
	t            *testing.T
	dir          string
	head, n1, n2 guest
	// login is the researcher's shell on head.
	login guest
}

func newLab(t *testing.T, dir string) lab {
	newGuest := func(name string, number int) guest {
		return guest{t: t, name: name, number: number, arch: amd64, dir: dir}
	}
	head := newGuest("head", 1)
	return lab{t: t, dir: dir, head: head, n1: newGuest("n1", 2), n2: newGuest("n2", 3), login: head.as(researcher)}
}

func (l lab) guests() []guest { return []guest{l.head, l.n1, l.n2} }

// connect makes the bridge, and a directory that disappears with the sandbox.
func (l lab) connect() {
	shell(l.t, `mount -t tmpfs none "$1"; ip link set lo up; ip link add switch address 02:00:00:00:00:fe up type bridge
ip address add "$2"254/24 dev switch`, l.dir, subnet)
}

// runOnAll runs a script on all guests at once.
func (l lab) runOnAll(script string) {
	l.t.Helper()
	failures := make(chan error, len(l.guests()))
	for _, g := range l.guests() {
		g.log(script)
		go func() {
			output, err := g.try(script, nil)
			if err != nil {
				err = fmt.Errorf("%s\nfailed on %s (%w):\n%s", script, g.name, err, output)
			}
			failures <- err
		}()
	}
	for range l.guests() {
		fatal.On(l.t, <-failures)
	}
}

func (l lab) boot() {
	addresses := "127.0.0.1 localhost"
	for _, g := range l.guests() {
		g.create()
		g.powerOn("")
		addresses += "\n" + g.address() + " " + g.name
	}
	for _, g := range l.guests() {
		g.await("echo " + quote(addresses) + " >/etc/hosts")
		g.copyIn("testdata", "/srv")
		g.copyIn(buildPackages(l.t, amd64), "/srv/current")
	}
	l.head.run("/srv/set-up-server")
	l.runOnAll("/srv/set-up-client")
	for _, g := range l.guests() {
		g.setClock(0)
	}
	l.n1.want("stat -fc %T /sys/fs/cgroup /home", "cgroup2fs\nnfs")
	l.n1.wantParts("grep -c researcher /etc/passwd || ls /home/researcher || id -Gn researcher", "Permission denied", "lab vision")
}

// procedure returns commands of the installation guide.
func (l lab) procedure(heading string) string { return manualpage.Block(l.t, "install.md", heading) }

const accelerators = "--agent-option 'gres=accel=2:/dev/tty[40-41]'"

func (l lab) install(packages string) {
	for _, g := range l.guests() {
		g.copyIn(packages, "/srv/first")
	}
	l.runOnAll("cd /srv/first\n" + l.procedure("Install a deb or rpm"))
	l.head.want("systemctl list-units --no-legend --state=active 'muster*'", "")
	// The stages fail each node more often than a real site would accept.
	l.head.run("echo 'settings: {lemon_faults: 16}' >/srv/cluster.yaml")
	var founded hosts.Founded
	fatal.On(l.t, json.Unmarshal([]byte(l.head.run("muster init --json -f /srv/cluster.yaml 2>/srv/init.log || cat /srv/init.log")), &founded))
	for _, node := range []guest{l.n1, l.n2} {
		node.run("muster join " + accelerators + " " + founded.Tokens.Node + "; sync")
	}
	l.head.want("find /etc/systemd/system -maxdepth 1 -name 'muster*'", "")
}

// runStages goes on after a failure, so that one run shows as much as it can.
func (l lab) runStages(selected []stage) {
	lease := defaultLease
	for _, s := range selected {
		if s.lease != lease {
			lease = s.lease
			l.head.run(fmt.Sprintf("echo 'settings: {lease_ms: %d}' >/srv/lease.yaml; muster apply -f /srv/lease.yaml; sleep 10", lease.Milliseconds()))
		}
		if l.t.Run(s.name, func(t *testing.T) { s.check(newLab(t, l.dir)) }) {
			continue
		}
		for _, g := range l.guests() {
			logs, _ := g.try("journalctl -q --no-hostname -n 25 --since -5min -t muster-agent -t muster-controller", nil)
			l.t.Logf("the log of %s:\n%s", g.name, logs)
		}
		state, _ := l.login.try("set +e; muster nodes; squeue; tail $(ls -t *.out | head -2); scancel --me", nil)
		l.t.Log(state)
	}
}

// awaitIdle waits until all nodes are in service without an operator's help, and have no job.
func (l lab) awaitIdle() {
	l.t.Helper()
	l.head.await("sinfo -h -o '%D %t' | grep -x '3 idle'")
}

// joinControllers adds the controllers c2 and c3 to a guest's cluster. They run the amd64 package's programs on this machine.
// The function that it returns runs a script on c2.
func (l lab) joinControllers(first guest) func(script string) string {
	l.t.Helper()
	dir := first.file("controllers")
	shell(l.t, `dpkg-deb -x "$1"/muster_*.deb "$2"`, buildPackages(l.t, amd64), dir)
	runOn := func(name, script string) string {
		l.t.Helper()
		return shell(l.t, `export PATH=$1/usr/bin:$1/usr/lib/muster/slurm:$PATH MUSTER_ROOT=$1/$2; cd /; `+script, dir, name)
	}
	for i, name := range []string{"c2", "c3"} {
		token := first.run("muster join-token create --role controller 2>&1 | grep -om1 'muster1[^ ]*'")
		address := fmt.Sprint(subnet, 10*first.number+i)
		runOn(name, fmt.Sprintf("ip address add %s/24 dev switch; muster join --name %s --address %[1]s --bind-address %[1]s %[3]s", address, name, token))
	}
	return func(script string) string { return runOn("c2", script) }
}
