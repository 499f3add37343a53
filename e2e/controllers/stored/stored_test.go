//go:build integration

package stored

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/muster-hpc/muster/e2e/controllers/upgrade/release"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
)

const (
	fixtureSuffix      = ".tar.zst"
	nodeSocket         = dataDir + "/dev/n1/agent.sock"
	runningJobHasEnded = `test -z "$(squeue -h -n running || echo failed)"`
)

// volatile are the values that describe the running controllers, and not their data. jobsByState leaves out the history.
var volatile = []string{
	`^\w+\.info$`,
	`^GetCluster\.(answeredBy|attention|calls|controllerTime|digest|jobsByState|level|members|scheduler|term)$`,
}

// These values change when the cluster goes on working, or gets new nodes.
const (
	revisions     = `\.revision$`
	nodeAddresses = `^GetJob\.shares\.(agent|keeper)Address$`
)

// mayDiffer matches the paths of the volatile values, and further ones.
func mayDiffer(further ...string) *regexp.Regexp {
	return regexp.MustCompile(strings.Join(append(further, volatile...), "|"))
}

func fixturePath(name string) string { return filepath.Join("testdata", name+fixtureSuffix) }

// With -record, this test adds one.
func TestEveryReleaseHasAFixture(t *testing.T) {
	if *recordName != "" {
		if _, err := os.Stat(fixturePath(*recordName)); err == nil {
			t.Fatalf("%s exists, and a released fixture is never recorded again", fixturePath(*recordName))
		}
		inSandbox(t, *recordPrograms, func(s sandbox) { record(s, fixturePath(*recordName)) })
		return
	}
	for _, r := range release.List(t) {
		if _, err := os.Stat(fixturePath(r.Name)); err != nil {
			t.Errorf("%v; record it as doc.go says", err)
		}
	}
}

// forEachFixture opens each fixture of a level or a later one, in a sandbox with today's programs.
func forEachFixture(t *testing.T, fromLevel uint32, open func(s sandbox, storedLevel uint32)) {
	t.Parallel()
	// A restored controller waits 15 s before it shows active jobs, so more sandboxes run at once than -parallel would allow.
	slots := make(chan struct{}, 6)
	var group sync.WaitGroup
	for _, r := range release.List(t) {
		if r.Level < fromLevel {
			continue
		}
		slots <- struct{}{}
		group.Go(func() {
			defer func() { <-slots }()
			t.Run(r.Name, func(t *testing.T) {
				inSandbox(t, cluster.Bin(t), func(s sandbox) {
					s.unpack(fixturePath(r.Name))
					open(s, r.Level)
				})
			})
		})
	}
	group.Wait()
}

// unpack writes the fixture to dataDir, and a copy to /tmp/original.
func (s sandbox) unpack(path string) {
	file, err := os.Open(path)
	fatal.On(s.t, err)
	defer file.Close()
	archive, err := zstd.NewReader(file)
	fatal.On(s.t, err)
	defer archive.Close()
	tar := s.command(s.t.Context(), "tar -x && cp -a . /tmp/original")
	tar.Stdin = archive
	if out, err := tar.CombinedOutput(); err != nil {
		s.t.Fatalf("unpack %s: %v: %s", path, err, out)
	}
}

func TestAControllersDirectoryOpensWhole(t *testing.T) {
	forEachFixture(t, 1, func(s sandbox, storedLevel uint32) {
		if storedLevel < level.Min {
			s.run("! . c1.command && diff -r /tmp/original/dev/c1 dev/c1")
		}
		s.startController()
		differences := mayDiffer()
		if storedLevel < level.Launch { // The raise to that level rewrites the running steps.
			differences = mayDiffer(`^GetJob\.steps\.revision$`)
		}
		s.startLoginAgent().expectAnswers("cluster", differences)
		if storedLevel < level.Min {
			s.expectCopy("dev/c1")
		}
	})
}

// startController raises the level first, which changes nothing if the daemons can run at the stored one.
func (s sandbox) startController() {
	s.run("muster-controller raise-level --dir dev/c1")
	s.start("c1", ". c1.command")
}

// expectCopy checks that a controller's old log and snapshots were set aside unchanged.
func (s sandbox) expectCopy(dir string) {
	s.t.Helper()
	s.run(fmt.Sprintf("for name in id raft snapshots; do diff -r /tmp/original/%s/$name %[1]s/*-2*/$name; done", dir))
}

// startLoginAgent gives access to c1 without a node, whose arrival would change the state.
func (s sandbox) startLoginAgent() api {
	ca, err := pki.LoadCA(dataDir + "/dev/ca")
	fatal.On(s.t, err)
	identity, err := ca.Issue("login", rpc.RoleNode, "localhost")
	fatal.On(s.t, err)
	fatal.On(s.t, identity.Save("/tmp/login/tls"))
	address := s.run(`grep -oP -- '--listen \K\S+' c1.command`)
	s.start("login", "muster-agent --dir /tmp/login --name login --login --controllers "+address)
	return s.logIn("/tmp/login/agent.sock")
}

func TestABackupIsRestoredWhole(t *testing.T) {
	forEachFixture(t, historyLevel, func(s sandbox, _ uint32) {
		s.run("rm -r dev")
		// The command goes on waiting for the nodes, which never come.
		s.start("restore", "MUSTER_ROOT=/tmp/host muster backup restore backup.mbak --key-file recovery.key --name c4 --address 127.0.0.1 --yes")
		s.logIn("/tmp/host/run/muster/agent.sock").expectAnswers("cluster", mayDiffer())
	})
}

func TestAnAgentReportsTheEndThatItsDirectoryHolds(t *testing.T) {
	forEachFixture(t, agentLevel, func(s sandbox, _ uint32) {
		s.startController()
		s.start("n1", ". n1.command")
		s.await(runningJobHasEnded)
		s.logIn(nodeSocket).expectAnswers("agent", mayDiffer(revisions))
	})
}

func TestMusterStartContinuesItsRunDirectory(t *testing.T) {
	forEachFixture(t, startLevel, func(s sandbox, storedLevel uint32) {
		s.startAllocation("SLURM_JOB_ID=2", "").expectAnswers("run", mayDiffer(revisions, nodeAddresses))
		if storedLevel > startLevel { // At first, every allocation submitted a new job.
			s.run("diff answers/script-job /tmp/script-job")
		}
		if storedLevel < level.Min {
			for _, name := range []string{"c1", "c2", "c3"} {
				s.expectCopy("run.muster/" + name)
			}
		}
	})
}

// startAllocation runs `muster start` under a stand-in for Slurm, and returns when its script runs.
func (s sandbox) startAllocation(variables, flags string) api {
	s.start("start", fmt.Sprintf("%s allocation %s", variables, flags))
	s.await("test -s /tmp/socket")
	return s.logIn(s.run("cat /tmp/socket"))
}
