package identity

import (
	"bytes"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestAHostWithoutAnAgent(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	t.Run("the commands act as the token's user", func(t *testing.T) { testCommandsAfterLogin(t, c.For(t)) })
	t.Run("login checks the CA and the token first", func(t *testing.T) { testLoginChecks(t, c.For(t)) })
	t.Run("a job inherits neither the token nor the host's paths", func(t *testing.T) { testJobEnvironment(t, c.For(t)) })
	t.Run("scontrol token prints a bearer token", func(t *testing.T) { testScontrolToken(t, c.For(t)) })
	t.Run("a coordinator manages the account", func(t *testing.T) { testCoordinator(t, c.For(t)) })
	t.Run("an OIDC token maps to a local user", func(t *testing.T) { testOIDC(t, c.For(t)) })
}

func testCommandsAfterLogin(t *testing.T, c *cluster.Cluster) {
	others := c.Must(c.Dir, "sbatch", "--parsable", "--hold", "--wrap", "true")
	l := newLaptop(t, c)
	l.wantFailure("sinfo", "", "muster login")
	l.logIn(c.Must(c.Dir, "muster", "--json", "token", "create", "laptop", "--user", guest))
	if info, err := os.Stat(l.loginFile()); err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("the login file: %v, %v", info, err)
	}
	job := l.Must(l.Dir, "sbatch", "--parsable", "--hold", "--wrap", "true")
	if got := l.Must(l.Dir, "squeue", "--me", "-h", "-o", "%i %u"); got != job+" "+guest {
		t.Errorf("squeue --me printed %q", got)
	}
	cancelled := l.Must(l.Dir, "sbatch", "--parsable", "--hold", "--wrap", "true") // sacct lists no job that is still held.
	c.Must(c.Dir, "scancel", cancelled, c.Must(c.Dir, "sbatch", "--parsable", "--hold", "--wrap", "true"))
	if got := l.Must(l.Dir, "sacct", "-X", "-n", "-P", "-o", "JobID"); got != cancelled {
		t.Errorf("sacct printed %q", got)
	}
	l.wantOutput("muster whoami", "role user")
	l.wantOutput("muster jobs --me", guest)
	l.wantOutput("sinfo", "n1")
	l.wantOutput("squeue -h -u "+guest, guest)
	l.wantOutput("scontrol show job "+job, "UserId=nobody(65534) GroupId=65534(65534)")
	l.wantFailure("scancel "+others, "", "permission denied")
	l.wantFailure("srun true", "", "use sbatch")
	l.wantFailure("muster run true", "", "add --detach")
	l.Must(l.Dir, "scancel", "--me")
	c.WaitState(patience, job, "CANCELLED")
	c.WaitState(patience, others, "PENDING")

	c.Must(c.Dir, "muster", "token", "revoke", "laptop")
	l.wantFailure("squeue", "", "was revoked")
	l.Must(l.Dir, "muster", "logout")
	l.wantFailure("squeue", "", "muster login")
}

func testLoginChecks(t *testing.T, c *cluster.Cluster) {
	created := c.Run(c.Dir, "muster", "token", "create", "pinned", "--role", "read-only")
	advice := regexp.MustCompile(`muster login (\S+) --ca-fingerprint (\S+)`).FindStringSubmatch(created.Stderr)
	if advice == nil {
		t.Fatalf("no advice in %q", created.Stderr)
	}
	l := newLaptop(t, c)
	l.wantFailure("muster login "+advice[1], created.Stdout, "--ca-file or --ca-fingerprint")
	l.wantFailure("muster login "+advice[1]+" --ca-fingerprint "+strings.Repeat("0", 64), created.Stdout, "another fingerprint")
	l.wantFailure(advice[0], "muster_mistyped", "does not know it")
	if _, err := os.Stat(l.loginFile()); err == nil {
		t.Error("a failed login was stored")
	}
	l.logIn(created.Stdout, advice[1], "--ca-fingerprint", advice[2])
	l.wantOutput("muster whoami", "role read-only")
	l.wantFailure("sbatch --wrap true", "", "read-only")
}

func testJobEnvironment(t *testing.T, c *cluster.Cluster) {
	me, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	token := createToken(t, c, "ci")
	l := newLaptop(t, c, "MUSTER_TOKEN="+token.Token, "SLURM_JWT="+token.Token, "MUSTER_CONTROLLERS="+token.Controllers[0], "MUSTER_CA="+token.CAPEM, "RUN=7")
	script := `echo "[$RUN $USER $HOME $MUSTER_TOKEN$SLURM_JWT]"; ` + filepath.Join(cluster.Bin(t), "muster") + " whoami"
	want := "[7 " + me.Username + " " + me.HomeDir + " ]"
	job := l.Must(l.Dir, "sbatch", "--parsable", "--wait", "--mem=1M", "--wrap", script)
	l.wantOutput("muster logs "+job, want)
	l.wantOutput("muster logs "+job, "by the agent of n1")
	job = regexp.MustCompile(`\d+`).FindString(l.Must(l.Dir, "muster", "submit", "--mem=1M", c.Script("job.sh", "#!/bin/sh\n"+script)))
	l.wantOutput("muster logs --follow "+job, want)

	c.Must(c.Dir, "muster", "token", "revoke", token.Token)
	for _, listing := range [][]string{{"token", "list"}, {"audit"}} {
		if strings.Contains(c.Must(c.Dir, "muster", append([]string{"--json"}, listing...)...), token.Token) {
			t.Errorf("muster %v shows the token", listing)
		}
	}
	err = filepath.WalkDir(c.Dir, func(path string, entry fs.DirEntry, _ error) error {
		if !entry.Type().IsRegular() {
			return nil
		}
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte(token.Token)) { // a file may be gone by now
			t.Errorf("%s holds the token", path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func testScontrolToken(t *testing.T, c *cluster.Cluster) {
	line := c.Must(c.Dir, "scontrol", "token", "username="+guest, "lifespan=600")
	if !regexp.MustCompile(`^SLURM_JWT=\S+$`).MatchString(line) {
		t.Fatalf("scontrol token printed %q", line)
	}
	onHost := newLaptop(t, c, "MUSTER_AGENT_SOCKET="+c.Socket(), line)
	onHost.wantOutput("muster whoami", guest+" (uid 65534)")
	onHost.wantOutput("scontrol token lifespan=60", "SLURM_JWT=")
	onHost.wantFailure("scontrol token lifespan=601", "", "lasts longer")
	onHost.wantFailure("scontrol token username=root lifespan=60", "", "only an admin")
}

func testCoordinator(t *testing.T, c *cluster.Cluster) {
	admin := newLaptop(t, c, "MUSTER_AGENT_SOCKET="+c.Socket())
	admin.wantOutput("sacctmgr -i add account physics MaxJobs=4", "physics")
	admin.wantOutput("sacctmgr -i add user nobody account=physics", guest)
	admin.wantOutput("sacctmgr -i add coordinator account=physics names=nobody", "Adding Coordinator")
	admin.wantOutput("sacctmgr -nP show account physics withcoordinator", "|nobody")
	l := newLaptop(t, c)
	l.logIn(c.Must(c.Dir, "muster", "--json", "token", "create", "lead", "--user", guest, "--role", "coordinator"))
	l.wantOutput("sacctmgr -i add account optics parent=physics", "optics")
	l.wantOutput("sacctmgr -i add user ann account=optics MaxJobs=4", "ann")
	l.wantFailure("sacctmgr -i modify user ann set MaxJobs=5", "", "above the parent's 4")
	l.wantOutput("sacctmgr -i delete user ann", "ann")
	inside := c.Must(c.Dir, "sbatch", "--parsable", "--hold", "-A", "optics", "--wrap", "true")
	l.Must(l.Dir, "muster", "cancel", "--account", "optics")
	c.WaitState(patience, inside, "CANCELLED")
	admin.wantOutput("sacctmgr -i remove coordinator account=physics names=nobody", guest)
	l.wantFailure("sacctmgr -i add user ben account=optics", "", "ask an operator")
}
