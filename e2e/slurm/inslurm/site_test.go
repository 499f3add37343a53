//go:build integration

package inslurm

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const (
	systemPath = "/usr/bin:/bin:/usr/sbin:/sbin"
	// The researcher is nobody, and the stranger is daemon: Slurm needs users that the machine knows.
	researcher, stranger, root = 65534, 1, 0
)

// site is a Slurm cluster with a home directory on shared storage.
type site struct {
	t     *testing.T
	slurm *slurmpeer.Cluster
	home  string
	// binDir has Muster's programs.
	binDir string
}

// startSite needs a network namespace of the test's own.
func startSite(t *testing.T, config slurmpeer.Config) *site {
	names := slices.Concat([]string{"sbatch", "sinfo"}, slurmpeer.Daemons, slurmpeer.AccountingPrograms)
	programs, err := slurmpeer.FindPrograms(cmp.Or(os.Getenv("MUSTER_TEST_SLURM_PATH"), systemPath), names)
	if err = cmp.Or(err, slurmpeer.CheckPrivileges(t.Context())); errors.Is(err, slurmpeer.ErrMissing) {
		t.Skipf("run .ci/install-slurm and set MUSTER_TEST_SLURM_PATH: %v", err)
	}
	cluster.IP(t, "link set lo up")
	cluster.IP(t, "address add 127.0.0.2/8 dev lo") // Slurm resolves no name on a host whose only address is 127.0.0.1.
	dir, err := os.MkdirTemp("", "site")
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("files are kept in %s", dir)
		} else {
			must(t, os.RemoveAll(dir))
		}
	})
	s := &site{t: t, home: filepath.Join(dir, "home"), binDir: filepath.Join(dir, "muster", "bin")}
	scratch := filepath.Join(dir, "tmp")
	must(t, errors.Join(os.Chmod(dir, 0o755), os.Mkdir(s.home, 0o755), os.Chown(s.home, researcher, researcher), os.Mkdir(scratch, 0), os.Chmod(scratch, 0o777)))
	config.Dir, config.Programs, config.OwnNetwork = dir, programs, true
	config.Env = []string{"HOME=" + s.home, "TMPDIR=" + scratch, "LC_ALL=C", "PATH=" + s.binDir + ":" + filepath.Dir(programs["sbatch"]) + ":" + systemPath}
	config.CPUs, config.MemoryMB, config.GPUs = 8, 16000, 4
	config.Settings = "FirstJobId=5001\nSelectTypeParameters=CR_Core_Memory\nDefMemPerCPU=1100\nSchedulerParameters=batch_sched_delay=0\n" +
		"PartitionName=gpu Nodes=ALL Default=YES GraceTime=60\n" + config.Settings
	s.slurm, err = slurmpeer.Start(t.Context(), config)
	must(t, err)
	t.Cleanup(func() { must(t, s.slurm.Stop()) })
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s *site) inRepository(script string) {
	s.t.Helper()
	command := exec.Command("bash", "-euc", script)
	command.Dir, command.Env = "../../..", append(os.Environ(), "PREFIX="+filepath.Dir(s.binDir), "BIN="+cluster.Bin(s.t), "ARCH="+runtime.GOARCH)
	if output, err := command.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v\n%s", script, err, output)
	}
}

// copyPrograms puts the build where users can read it.
func (s *site) copyPrograms() {
	s.inRepository(`mkdir -p $PREFIX/bin && cp $BIN/muster $BIN/muster-* $PREFIX/bin`)
}

func (s *site) unpackArchive() {
	s.inRepository(`make package PGO=off FORMATS=tar.gz ARCHS=$ARCH DIST=$PREFIX && tar -C $PREFIX --strip-components=1 -xf $PREFIX/*.tar.gz`)
}

// try runs a shell script on the login host.
func (s *site) try(uid uint32, script string) (output string, _ error) {
	command := exec.Command("bash", "-euc", script)
	command.Dir, command.Env = s.home, s.slurm.Env
	command.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
	text, err := command.CombinedOutput()
	return strings.TrimSpace(string(text)), err
}

func (s *site) runAs(uid uint32, script string) string {
	s.t.Helper()
	output, err := s.try(uid, script)
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", script, err, output)
	}
	return output
}

func (s *site) run(script string) string {
	s.t.Helper()
	return s.runAs(researcher, script)
}

func (s *site) write(name, content string) {
	must(s.t, os.WriteFile(filepath.Join(s.home, name), []byte(content), 0o755))
}

// await repeats a script until its output matches, and returns the match with its groups.
func (s *site) await(script, pattern string) []string {
	s.t.Helper()
	wanted := regexp.MustCompile("(?m)" + pattern)
	for deadline := time.Now().Add(cluster.Slack(90 * time.Second)); ; time.Sleep(250 * time.Millisecond) {
		output, _ := s.try(researcher, script)
		if match := wanted.FindStringSubmatch(output); match != nil {
			return match
		}
		if time.Now().After(deadline) {
			logs, _ := s.try(root, "tail -n 30 slurm-*.out")
			s.t.Fatalf("%s never printed %q:\n%s\n%s", script, pattern, output, logs)
		}
	}
}

func (s *site) awaitOutput(job, pattern string) []string {
	s.t.Helper()
	return s.await("cat slurm-"+job+".out", pattern)
}

// awaitExit returns the output of an allocation, which must end with a code.
func (s *site) awaitExit(job, code string) string {
	s.t.Helper()
	got := s.await("scontrol -o show job "+job, `JobState=(COMPLETED|FAILED|TIMEOUT|CANCELLED|PREEMPTED|NODE_FAIL) .* ExitCode=(\S+)`)
	output := s.run("cat slurm-" + job + ".out")
	if got[2] != code+":0" {
		s.t.Fatalf("job %s is %s with %s, not %s:\n%s", job, got[1], got[2], code, output)
	}
	return output
}

func (s *site) expect(output string, patterns ...string) {
	s.t.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)" + pattern).MatchString(output) {
			s.t.Errorf("no %q in:\n%s", pattern, output)
		}
	}
}
