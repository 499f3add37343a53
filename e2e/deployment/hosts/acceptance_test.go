package hosts

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
)

const (
	installPage = "docs/operator/install.md"
	python      = "/usr/bin/python3"
)

// installPackage builds the tar.gz, and gives its programs to the site's hosts.
func installPackage(t *testing.T, site *Site) {
	t.Helper()
	dist := t.TempDir()
	runOrFail(t, "make", "-C", "../../..", "package", "FORMATS=tar.gz", "ARCHS="+runtime.GOARCH, "DIST="+dist)
	prefix := filepath.Join(site.Dir, "usr")
	makeDir(t, prefix, 0o755)
	runOrFail(t, "sh", "-c", `tar -xzf "$0"/*.tar.gz -C "$1" --strip-components=1`, dist, prefix)
	site.Bin = filepath.Join(prefix, "bin")
}

func TestInstallPageBringsUpAClusterWhoseTrainingSurvivesANodeKill(t *testing.T) {
	t.Parallel()
	site := InNamespaces(t)
	installPackage(t, site)
	site.RunPage(installPage, "Create the cluster", "Add hosts", "Configuration files")
	c1, login := site.Host("c1"), site.Host("login1")

	if voters := countVoters(c1); voters != 3 {
		t.Errorf("%d controllers vote", voters)
	}
	site.Eventually("n1 has the feature from its file", func() bool { return login.Must("sinfo -h -n n1 -o %f") == "ib" })
	if nodes := login.Must("sinfo -h -N -o %N"); nodes != "n1\nn2\nn3" {
		t.Errorf("the nodes are %q", nodes)
	}
	if user := login.MustAs(OrdinaryUser, "srun id -un"); user != OrdinaryUser {
		t.Errorf("the job ran as %s", user)
	}
	for _, host := range []*Host{login, site.Host("n1")} {
		if drain := host.Run("muster nodes drain n2 --reason test"); drain.Code == 0 {
			t.Errorf("root on %s is an operator", host.Name)
		}
	}
	if _, err := exec.LookPath("curl"); err == nil {
		callEachControllerWithCurl(t, c1)
	}
	t.Run("PyTorch", func(t *testing.T) { trainThroughNodeKill(t, site) })
	site.RunPage(installPage, "Remove Muster from a host")
	login.Must("muster join " + site.Token("login") + " && squeue")
}

// callEachControllerWithCurl checks that the certificates name the addresses which API clients are given. Muster's own clients do not need that.
func callEachControllerWithCurl(t *testing.T, host *Host) {
	var credentials struct {
		CAPEM       string
		Controllers []string
	}
	must(t, json.Unmarshal([]byte(host.Must("muster token create ci --json --user "+OrdinaryUser)), &credentials))
	must(t, os.WriteFile(filepath.Join(host.site.Shared, "api-ca.pem"), []byte(credentials.CAPEM), 0o644))
	if len(credentials.Controllers) != 3 {
		t.Errorf("the token comes with the controllers %v", credentials.Controllers)
	}
	for _, address := range credentials.Controllers {
		host.Must("curl -fsS --noproxy '*' --cacert api-ca.pem https://" + address + "/healthz")
	}
}

func trainThroughNodeKill(t *testing.T, site *Site) {
	if output, err := exec.Command(python, "-c", "import torch").CombinedOutput(); err != nil {
		t.Skipf("%s has no PyTorch (Debian: apt-get install python3-torch): %s", python, output)
	}
	parent := site.t
	site.t = t
	defer func() { site.t = parent }()
	runOrFail(t, "sh", "-c", `cd ../../../examples && cp -R pytorch/. "$0" && cp -R train "$1" && chmod -R a+rX "$0" "$1/train"`, site.Shared, site.Dir)
	login := site.Host("login1")
	job := login.MustAs(OrdinaryUser, `grep -v -e --gpus-per-node -e --mem ddp.sbatch > cpu.sbatch &&
		TRAIN_ARGS='--dir saved --steps 200 --pace 0.1' sbatch --parsable --ntasks-per-node=1 --mem=1G --requeue --open-mode=append \
		--checkpoint-dir=saved cpu.sbatch`)
	show := func(field string) string { return login.Must(fmt.Sprintf("sacct -X -n -P -j %s -o %s", job, field)) }
	listNodes := func() []string { return strings.Fields(login.Must("scontrol show hostnames " + show("NodeList"))) }
	hasEnded := func() bool { return login.Must("squeue -h") == "" }
	readOutput := func() string {
		text, _ := os.ReadFile(filepath.Join(site.Shared, "ddp-"+job+".out"))
		return string(text)
	}

	site.Eventually("a checkpoint is saved", func() bool {
		_, err := os.Stat(filepath.Join(site.Shared, "saved", "step-00000050.pt"))
		return err == nil || hasEnded()
	})
	if hasEnded() {
		t.Fatalf("the job ended before a node was killed:\n%s", readOutput())
	}
	before := listNodes()
	site.Host(before[1]).Kill()
	site.Eventually("the job resumes", func() bool { return strings.Contains(readOutput(), "resumed at step") || hasEnded() })
	site.Eventually("the job ends", hasEnded)

	if outcome := show("User,State,ExitCode"); outcome != OrdinaryUser+"|COMPLETED|0:0" {
		t.Fatalf("the job is %s:\n%s", outcome, readOutput())
	}
	if after := listNodes(); len(after) != 2 || slices.Contains(after, before[1]) {
		t.Errorf("the job ran on %v, and after the kill of %s on %v", before, before[1], after)
	}
	if !regexp.MustCompile(`(?ms)^resumed at step [1-9].*^step 200 loss`).MatchString(readOutput()) {
		t.Errorf("the training did not resume from a checkpoint and finish:\n%s", readOutput())
	}
}

func TestOrdinaryUserRunsJobsOnOneMachineSetUpUnderAStrictUmask(t *testing.T) {
	t.Parallel()
	site := InNamespaces(t)
	host := site.Host("solo")
	host.Must("umask 077; muster init")
	const job = "sbatch --wait -Q -o out --wrap 'srun id -un' >/dev/null && cat out"
	if user := host.MustAs(OrdinaryUser, job); user != OrdinaryUser {
		t.Errorf("the job printed %q", user)
	}
	if readable := host.MustAs(OrdinaryUser, "cd $MUSTER_ROOT/var/lib/muster; cat agent/tls/key.pem controller/tls/*key.pem 2>/dev/null; true"); readable != "" {
		t.Error("a user can read a private key")
	}
	if log := host.Must("cat $MUSTER_ROOT/var/log/muster/agent.log"); strings.Contains(log, "could not read the GPUs yet") {
		t.Errorf("the agent waited for a GPU reading until its timeout:\n%s", log)
	}

	host.Kill()
	host.Address = namespaceSubnet + "99"
	host.Boot()
	host.Must("rm -r $MUSTER_ROOT/run; umask 077; muster host start")
	// Until it has joined, the agent gives commands the address that it remembers.
	site.Eventually("the agent has joined", func() bool { return host.Run("sinfo").Code == 0 })
	if user := host.MustAs(OrdinaryUser, job); user != OrdinaryUser {
		t.Errorf("after a reboot with another address the job printed %q", user)
	}
}
