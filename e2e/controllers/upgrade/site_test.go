package upgrade

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
)

// stopScript and restartScript stand for a site's service manager. Each daemon has a directory with its flags and pid.
const (
	stopScript = `#!/bin/bash
pid=$(cat "$SITE/$1/pid" 2>/dev/null) || exit 0
rm "$SITE/$1/pid"
kill "$pid"
while grep -qs '^State:.[^Z]' "/proc/$pid/status"; do sleep 0.02; done
`
	restartScript = `#!/bin/bash
cd "$SITE/$MUSTER_UPGRADE_NAME"
"$SITE/stop" "$MUSTER_UPGRADE_NAME"
mapfile -t flags <flags
setsid "$SITE/releases/$MUSTER_UPGRADE_VERSION/muster-$MUSTER_UPGRADE_DAEMON" "${flags[@]}" >>log 2>&1 &
echo $! >pid
`
)

// site is a cluster as the released version is run: certificates made by hand, flags, and production timing.
type site struct {
	t   *testing.T
	dir string
	ca  *pki.CA
	// nodes may be changed before start.
	nodes []string
}

var siteControllers = []string{"c1", "c2", "c3"}

func newSite(t *testing.T) *site {
	dir, err := os.MkdirTemp("", "upgrade") // Short, for the agents' sockets.
	must(t, err)
	ca, err := pki.NewCA("lab")
	must(t, err)
	s := &site{t: t, dir: dir, ca: ca, nodes: []string{"n1", "n2", "n3"}}
	t.Cleanup(s.remove)
	s.write("stop", stopScript)
	s.write("upgrade-host", restartScript)
	s.write("cluster.json", `{"cluster_name":"lab","partitions":[{"name":"main","nodes":"ALL","is_default":true}]}`)
	return s
}

// addRelease makes the programs in bin available, and returns the version that they report.
func (s *site) addRelease(bin string) string {
	out, err := exec.Command(filepath.Join(bin, "muster-controller"), "version").Output()
	must(s.t, err)
	version := strings.Fields(string(out))[1]
	must(s.t, os.MkdirAll(filepath.Join(s.dir, "releases"), 0o755))
	must(s.t, os.Symlink(bin, filepath.Join(s.dir, "releases", version)))
	return version
}

// start brings up three controllers and the nodes.
func (s *site) start(version string) {
	var addresses []string
	for _, name := range siteControllers {
		addresses = append(addresses, subprocess.MustFreeAddress(s.t).String())
		enter := []string{"--join", addresses[0]}
		if len(addresses) == 1 {
			enter = []string{"--bootstrap", filepath.Join(s.dir, "cluster.json")}
		}
		s.declare(name, rpc.RoleController, append(enter, "--listen", addresses[len(addresses)-1], "--raft", subprocess.MustFreeAddress(s.t).String())...)
		s.restart("controller", name, version)
	}
	for _, name := range s.nodes {
		s.declare(name, rpc.RoleNode, "--listen", subprocess.MustFreeAddress(s.t).String(), "--controllers", strings.Join(addresses, ","), "--cpus", "4", "--memory", "8G")
		s.restart("agent", name, version)
	}
}

func (s *site) declare(name string, role rpc.Role, flags ...string) {
	identity, err := s.ca.Issue(name, role, "127.0.0.1") // The Python client checks the address.
	must(s.t, err)
	dir := filepath.Join(s.dir, name)
	must(s.t, identity.Save(filepath.Join(dir, "data", "tls")))
	s.write(name+"/flags", strings.Join(append(flags, "--dir", filepath.Join(dir, "data"), "--name", name), "\n"))
}

func (s *site) restart(daemon, name, version string) {
	s.must(version, fmt.Sprintf("MUSTER_UPGRADE_DAEMON=%s MUSTER_UPGRADE_NAME=%s MUSTER_UPGRADE_VERSION=%s ./upgrade-host", daemon, name, version))
}

func (s *site) socket() string { return filepath.Join(s.dir, "n1", "data", "agent.sock") }

// run runs a shell line on node n1 with the commands of a release.
func (s *site) run(version, line string) (string, error) {
	bin := filepath.Join(s.dir, "releases", version)
	process := exec.Command("bash", "-c", line)
	process.Dir = s.dir
	process.Env = append(os.Environ(), "SITE="+s.dir, "MUSTER_AGENT_SOCKET="+s.socket(), "PATH="+bin+":"+bin+"/slurm:"+os.Getenv("PATH"))
	out, err := process.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (s *site) must(version, line string) string {
	s.t.Helper()
	out, err := s.run(version, line)
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return out
}

// mustRefuse runs a line that has to fail and to name a cause.
func (s *site) mustRefuse(version, line, cause string) {
	s.t.Helper()
	if out, err := s.run(version, line); err == nil || !strings.Contains(out, cause) {
		s.t.Fatalf("%s: %v, want a refusal with %q:\n%s", line, err, cause, out)
	}
}

func (s *site) write(name, text string) {
	must(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o755))
}

func (s *site) remove() {
	s.write("finish", "")
	for _, name := range slices.Concat(s.nodes, siteControllers) {
		if out, err := s.run("", "./stop "+name); err != nil {
			s.t.Errorf("stop %s: %v: %s", name, err, out)
		}
	}
	if s.t.Failed() {
		s.t.Logf("the logs are in %s", s.dir)
		return
	}
	must(s.t, os.RemoveAll(s.dir))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
