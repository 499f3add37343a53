//go:build integration

package storage

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// extraUsers is where the NSS module libnss-extrausers reads its databases.
const extraUsers = "/var/lib/extrausers"

// directory is a name service that knows alice and her groups, and that only the test's namespace uses.
type directory struct {
	t   *testing.T
	dir string
}

func newDirectory(t *testing.T) directory {
	d := directory{t, t.TempDir()}
	must(t, os.Chmod(d.dir, 0o755))
	conf := filepath.Join(t.TempDir(), "nsswitch.conf")
	must(t, os.WriteFile(conf, []byte("passwd: files extrausers\ngroup: files extrausers\nhosts: files\n"), 0o644))
	must(t, syscall.Mount(conf, "/etc/nsswitch.conf", "", syscall.MS_BIND, ""))
	must(t, syscall.Mount(d.dir, extraUsers, "", syscall.MS_BIND, ""))
	d.up()
	return d
}

func (d directory) up() {
	must(d.t, os.WriteFile(d.dir+"/group", []byte("people:x:5000:\nlab:x:6000:alice\n"), 0o644))
	must(d.t, os.WriteFile(d.dir+"/passwd", []byte("alice:x:5001:5000:Alice:/home/alice:/bin/sh\n"), 0o644))
}

func (d directory) down() {
	must(d.t, os.Remove(d.dir+"/passwd"))
	must(d.t, os.Remove(d.dir+"/group"))
}

func (s *site) asAlice(script string) string {
	s.t.Helper()
	cmd := exec.Command("/bin/sh", "-c", script)
	cmd.Dir, cmd.Env = s.Dir+"/lab", s.Env
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 5001, Gid: 5000, Groups: []uint32{6000}}}
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func TestDirectoryUsersResolveEverywhereAndSurviveAnOutage(t *testing.T) {
	if _, err := os.Stat(extraUsers); err != nil {
		if os.Getenv("CI") != "" && os.Getuid() == 0 {
			t.Fatal("libnss-extrausers is not installed")
		}
		t.Skip("needs the package libnss-extrausers")
	}
	if !cluster.OwnNetwork(t) {
		return
	}
	d := newDirectory(t)
	s := newSite(t)
	lab := s.Dir + "/lab" // only alice's supplementary group may enter
	must(t, os.Chmod(s.Dir, 0o711))
	must(t, os.Mkdir(lab, 0o700))
	must(t, os.Chown(lab, 0, 6000))
	must(t, os.Chmod(lab, 0o770))

	job := s.asAlice(`sbatch --parsable --requeue --export=NONE -o %u.out --wrap \
		'echo "restart ${SLURM_RESTART_COUNT:-0}: $SLURM_JOB_USER $HOME $(id -G)"; exec sleep 600'`)
	const identity = ": alice /home/alice 5000 6000"
	s.waitForText(lab+"/alice.out", "restart 0"+identity)
	if got := s.Must("/", "squeue", "-h", "-u", "alice", "-o", "%i %u %g"); got != job+" alice people" {
		t.Errorf("squeue -u alice: %q", got)
	}
	if got := s.Must("/", "muster", "jobs", "--user", "alice"); !strings.Contains(got, "alice") {
		t.Errorf("muster jobs --user alice: %q", got)
	}
	if got := s.asAlice("muster logs " + job); !strings.Contains(got, identity) {
		t.Errorf("muster logs: %q", got)
	}
	if out := s.Run("/", "squeue", "--user=--service=files"); out.Code == 0 || !strings.Contains(out.Stderr, "Invalid user") {
		t.Errorf("an option as a user name: exit %d, %s", out.Code, out.Stderr)
	}

	d.down()
	restartAgents := func() {
		for _, node := range nodes {
			s.Dev("stop", node)
			s.Dev("start", node)
		}
	}
	restartAgents()
	if got := s.asAlice("srun -Q --overlap --jobid=" + job + " id -G"); got != "5000 6000" {
		t.Errorf("a step of the adopted job has the groups %q", got)
	}

	s.Must("/", "scontrol", "requeuehold", job)
	s.Must("/", "srun", "--exclusive", "-w", strings.Join(nodes, ","), "true") // waits for the cleanup
	restartAgents()                                                            // They have no earlier answer now.
	s.Must("/", "scontrol", "release", job)
	s.waitForOutage(job, "cannot look up alice")
	d.up()
	s.waitForText(lab+"/alice.out", "restart 1"+identity)
}
