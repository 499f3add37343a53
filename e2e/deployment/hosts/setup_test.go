package hosts

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/ops/host/hostlayout"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/pki/enroll"
)

func countVoters(h *Host) int {
	return len(regexp.MustCompile(`(?m)^\S+ +(leader|voter) `).FindAllString(h.Must("muster cluster members"), -1))
}

// hashFiles describes every file and directory below dirs.
func hashFiles(t *testing.T, dirs ...string) map[string][sha256.Size]byte {
	t.Helper()
	files := map[string][sha256.Size]byte{}
	for _, dir := range dirs {
		_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if err == nil {
				data, _ := os.ReadFile(path)
				files[path] = sha256.Sum256(data)
			}
			return nil
		})
	}
	return files
}

// identityDirs are the directories of a running host that no daemon writes to.
func identityDirs(h *Host) []string {
	return []string{h.Layout.ConfigDir(), filepath.Join(h.Layout.AgentDir(), "tls"), filepath.Join(h.Layout.ControllerDir(), "tls")}
}

// mustRefuse fails unless the command fails with a message and leaves the directories as they were.
func mustRefuse(t *testing.T, h *Host, line, says string, dirs ...string) {
	t.Helper()
	before := hashFiles(t, dirs...)
	outcome := h.Run(line)
	if outcome.Code == 0 || !strings.Contains(outcome.Stderr, says) {
		t.Errorf("%s: exit %d, want a refusal with %q:\n%s%s", line, outcome.Code, says, outcome.Stdout, outcome.Stderr)
	}
	if after := hashFiles(t, dirs...); !maps.Equal(before, after) {
		t.Errorf("%s: the refusal changed the host's files (%d before, %d after)", line, len(before), len(after))
	}
}

func TestRefusedJoinNamesTheCauseAndChangesNothing(t *testing.T) {
	t.Parallel()
	site := OnLoopback(t)
	c1, other, bare := site.Host("c1"), site.Host("other"), site.Host("bare")
	tokens, otherTokens := c1.Init("").Tokens, other.Init("").Tokens
	c1.Must("muster join-token create --role node --ttl 1s")
	expired, err := enroll.ParseToken(site.Token("node"))
	must(t, err)
	site.Eventually("the token has expired", func() bool { return time.Since(expired.Expires) > 2*time.Second })
	wrongCA, err := enroll.ParseToken(otherTokens.Node)
	must(t, err)
	wrongCA.Controllers = expired.Controllers
	busy, err := net.Listen("tcp", net.JoinHostPort(bare.Address, "0"))
	must(t, err)
	defer busy.Close()

	hostsBefore := c1.Must("muster hosts --all")
	for _, c := range []struct{ arguments, says string }{
		{expired.Text(), "expired"},
		{tokens.Node + " --role controller", "for the role node"},
		{strings.Replace(tokens.Node, ".node.", ".controller.", 1), "JOIN_TOKEN_"},
		{wrongCA.Text(), "CA is not the one that the token pins"},
		{tokens.Node + " --name c1", "already has a controller named c1"},
		{tokens.Node[:len(tokens.Node)-3], "incomplete or damaged"},
		{tokens.Node + fmt.Sprint(" --agent-port ", busy.Addr().(*net.TCPAddr).Port), "is in use"},
		{tokens.Node + " --agent-option real-memory=lots", `invalid size "lots"`},
	} {
		mustRefuse(t, bare, "muster join "+c.arguments, c.says, bare.Layout.Root)
	}
	mustRefuse(t, other, "muster join "+tokens.Node, "belongs to another cluster", identityDirs(other)...)
	mustRefuse(t, other, "muster init --cluster-name second", "belongs to cluster muster", identityDirs(other)...)
	if after := c1.Must("muster hosts --all"); after != hostsBefore {
		t.Errorf("the cluster's hosts were\n%s\nand are\n%s", hostsBefore, after)
	}

	bare.Must("echo " + tokens.Node + " | muster join -")
	mustRefuse(t, bare, "muster init", "already belongs to a cluster", identityDirs(bare)...)
	mustRefuse(t, bare, "muster join "+tokens.Login, "for the role login", identityDirs(bare)...)
	bare.Must("muster join " + expired.Text()) // a member needs no valid token to repeat the command

	c1.Must("muster hosts remove bare")
	bare.Must("muster join " + tokens.Node)
	c1.Must("srun -w bare true")
}

func TestOneMachineGrowsToThreeControllersUnderARunningJob(t *testing.T) {
	t.Parallel()
	site := OnLoopback(t)
	c1, n1, c3, login := site.Host("c1"), site.Host("n1"), site.Host("c3"), site.Host("login")
	tokens := c1.Init("--no-jobs").Tokens
	n1.Must("muster join " + tokens.Node)
	login.Must("muster join " + tokens.Login)
	job := c1.Must(`sbatch --parsable --requeue --wrap 'echo started >> starts; until test -e done; do sleep 0.1; done'`)
	site.Eventually("the job runs", func() bool { return login.Run("test -e starts").Code == 0 })

	if promoted := n1.Must("muster join " + tokens.Controller); !strings.Contains(promoted, "2 controllers tolerate no failure") {
		t.Errorf("no warning in:\n%s", promoted)
	}
	c3.Must("muster join --run-jobs " + tokens.Controller)
	if voters := countVoters(c1); voters != 3 {
		t.Fatalf("%d controllers vote", voters)
	}
	if nodes := c1.Must("sinfo -h -N -o %N"); nodes != "c3\nn1" {
		t.Errorf("the nodes are %q", nodes)
	}

	// The login host was configured with c1 alone.
	site.Eventually("the login host has stored the controllers", func() bool {
		record, _ := os.ReadFile(filepath.Join(login.Layout.AgentDir(), "cluster"))
		return strings.Contains(string(record), c3.Address+":")
	})
	c1.Kill()
	login.Must("muster host restart && touch done")
	site.Eventually("the job completes", func() bool { return login.Run("sacct -X -n -P -o State -j "+job).Stdout == "COMPLETED\n" })
	if starts := login.Must("cat starts"); starts != "started" {
		t.Errorf("the job's starts: %q", starts)
	}

	// The others keep calling c1's address.
	c1.Wipe()
	mustRefuse(t, c1, "muster init", "have been a controller", c1.Layout.Root)
}

func TestRepeatsKeepTheClusterAndTheOperatorsEdits(t *testing.T) {
	t.Parallel()
	site := OnLoopback(t)
	c1, n1 := site.Host("c1"), site.Host("n1")
	first := c1.Init("")
	n1.Must(`mkdir -p $MUSTER_ROOT/etc/muster; printf '# by Ansible\nfeatures: ib' > ` + n1.Layout.AgentConfig())
	n1.Must("muster join " + first.Tokens.Node)
	if text := n1.Must("cat " + n1.Layout.AgentConfig()); !strings.HasPrefix(text, "# by Ansible\nfeatures: ib\n") {
		t.Errorf("the prepared file became:\n%s", text)
	}
	c1.Must("echo 'log-level: warn' >> " + c1.Layout.ControllerConfig())
	c1.Must("srun -C ib true")

	dirs := append(identityDirs(c1), identityDirs(n1)...)
	files, daemons := hashFiles(t, dirs...), c1.Must("muster host status")+n1.Must("muster host status")
	if again := c1.Init(""); again.RecoveryKey != "" || first.RecoveryKey == "" {
		t.Errorf("the recovery keys printed are %q and %q", first.RecoveryKey, again.RecoveryKey)
	}
	n1.Must("muster join " + first.Tokens.Node)
	if after := c1.Must("muster host status") + n1.Must("muster host status"); after != daemons {
		t.Errorf("the daemons were\n%s\nand are\n%s", daemons, after)
	}

	c1.Must("muster host stop")
	if status := c1.Run("muster host status"); status.Code != 1 || !strings.Contains(status.Stdout, "controller: stopped") {
		t.Errorf("status of a stopped host: %+v", status)
	}
	busy, err := net.Listen("tcp", net.JoinHostPort(c1.Address, fmt.Sprint(hostlayout.APIPort)))
	must(t, err)
	mustRefuse(t, c1, "muster host start controller", "address already in use")
	must(t, busy.Close())
	c1.Init("")
	if job := c1.Must("sbatch --parsable --wrap true"); job != "2" {
		t.Errorf("the second job has the id %s", job)
	}
	if !maps.Equal(files, hashFiles(t, dirs...)) {
		t.Error("a repeat changed a configuration file or a certificate")
	}

	// Each step leaves fewer signs of the former cluster.
	c1.Kill()
	for _, loss := range []string{
		"find controller -mindepth 1 -maxdepth 1 ! -name tls ! -name init.json -exec rm -r {} +",
		"rm controller/init.json",
		"rm -r controller",
		"rm -r agent",
	} {
		c1.Must("cd $MUSTER_ROOT/var/lib/muster && " + loss)
		mustRefuse(t, c1, "muster init --ignore-callers", "muster backup restore", c1.Layout.Root)
	}
}

// killWhenExists starts a command, and kills it as soon as a file exists.
func killWhenExists(t *testing.T, h *Host, line, path string) {
	t.Helper()
	ctx, kill := context.WithTimeout(t.Context(), commandTimeout)
	defer kill()
	var output strings.Builder
	command := h.Command(ctx, "", "exec "+line)
	command.Stderr = &output
	must(t, command.Start())
	exited := make(chan error, 1)
	go func() { exited <- command.Wait() }()
	for {
		select {
		case err := <-exited:
			if err != nil {
				t.Fatalf("%s, before %s: %v\n%s", line, path, err, output.String())
			}
			return
		case <-time.After(time.Millisecond):
		}
		if _, err := os.Lstat(filepath.Join(h.Layout.Root, path)); err == nil {
			kill()
			<-exited
			return
		}
	}
}

func TestInitAndJoinFinishAfterBeingKilledAtAnyStep(t *testing.T) {
	t.Parallel()
	site := OnLoopback(t)
	c1, c2 := site.Host("c1"), site.Host("c2")
	const controller, agent = "var/lib/muster/controller/", "var/lib/muster/agent/"
	for _, path := range []string{
		controller + "init.json", controller + "tls/ca-key.pem", agent + "tls/cert.pem", "etc/muster/controller.yaml",
		controller + "bootstrap.json", controller + "tls/cluster.json", "run/muster/controller.pid", "run/muster/agent.sock",
	} {
		killWhenExists(t, c1, "muster init", path)
	}
	c1.Init("")

	// The last step: the cluster has the recovery key, which was not shown.
	record := filepath.Join(c1.Layout.ControllerDir(), "init.json")
	c1.Must(`sed -i 's/"finished":true/"finished":false/' ` + record)
	founded := c1.Init("")
	c1.Must("muster backup create b && MUSTER_RECOVERY_KEY=" + founded.RecoveryKey + " muster backup verify b")

	for _, path := range []string{
		agent + "tls", controller + "tls/ca-key.pem", agent + "tls/cert.pem", "etc/muster/controller.yaml",
		"run/muster/controller.pid", "run/muster/agent.sock",
	} {
		killWhenExists(t, c2, "muster join "+founded.Tokens.Controller, path)
	}
	c2.Must("muster join " + founded.Tokens.Controller)
	if voters := countVoters(c2); voters != 2 {
		t.Errorf("%d controllers vote", voters)
	}
	c2.Must("srun true")

	// A controller that was removed joins with the disk that it has.
	c1.Must("muster cluster members remove c2 && muster hosts remove c2")
	c2.Must("muster join " + founded.Tokens.Controller)
	if voters := countVoters(c2); voters != 2 {
		t.Errorf("after its return %d controllers vote", voters)
	}
}

func TestInitUsesTheSitesCAAndClusterFile(t *testing.T) {
	t.Parallel()
	site := OnLoopback(t)
	c1, n1 := site.Host("c1"), site.Host("n1")
	ca, err := pki.NewCA("the site")
	must(t, err)
	must(t, ca.Save(site.Shared))
	const flags = "--no-jobs --ca-cert ca.pem --ca-key ca-key.pem -f cluster.yaml"
	const file = "cluster_name: lab\npartitions:\n  - {name: gpu, nodes: ALL, is_default: true}\naccounts:\n  - name: physics\n"

	must(t, os.WriteFile(filepath.Join(site.Shared, "cluster.yaml"), []byte(file+"colour: red\n"), 0o644))
	mustRefuse(t, c1, "muster init "+flags, "cluster.yaml:6", c1.Layout.Root)
	must(t, os.WriteFile(filepath.Join(site.Shared, "cluster.yaml"), []byte(file), 0o644))
	mustRefuse(t, c1, "muster init "+flags+" --ca-key ca.pem", "import the CA", c1.Layout.Root)

	var joined struct{ Cluster string }
	must(t, json.Unmarshal([]byte(n1.Must("muster join --json "+c1.Init(flags).Tokens.Node)), &joined))
	if joined.Cluster != "lab" {
		t.Errorf("the cluster is named %q", joined.Cluster)
	}
	n1.Must("cmp ca.pem " + n1.Layout.AgentDir() + "/tls/ca.pem")
	if partition := c1.Must("srun printenv SLURM_JOB_PARTITION"); partition != "gpu" {
		t.Errorf("the job ran in %q", partition)
	}
	c1.Must("sacctmgr -n -P show account | grep physics")
}
