//go:build integration

package console

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestATrainingJobIsFollowedThroughTheLossOfItsNodeAndTheLeader(t *testing.T) {
	c := startCluster(t, "--nodes", "4", "--kill-grace", "2s")
	// The program commits nothing itself, so the script commits each checkpoint that it finds.
	script := c.Script("train.sh", `#!/bin/sh
while sleep 2; do
  file=$(ls saved/step-* 2>/dev/null | tail -n 1)
  [ -n "$file" ] && `+filepath.Join(cluster.Bin(t), "muster")+` checkpoint commit --step "$(basename "$file" | tr -cd 0-9 | sed 's/^0*//')" "$file"
done >/dev/null 2>&1 &
srun `+filepath.Join(cluster.Bin(t), "examples", "train")+` --dir saved --steps 1000000 --pace 100ms --save-every 40 --keep 1000
`)
	// The commands of the test authenticate through n1, so another node must die.
	job := c.Must(c.Dir, "sbatch", "--parsable", "--job-name=digits", "--nodes=2", "--gpus-per-node=8", "--exclude=n1", "--requeue", script)
	leader := c.Leader()
	serving := "c1"
	if leader == serving {
		serving = "c2"
	}
	b := openBrowser(t)
	b.logIn(loginLink(c, "--controller", serving))
	b.open("/jobs/" + job)
	b.waitText("#attempt-1", "Running")
	b.markDocument()
	b.waitText(".job-log", "step 80 loss")
	b.waitFor(`document.querySelector(".job-checkpoint")`)

	nodes := strings.Fields(c.Must(c.Dir, "scontrol", "show", "hostnames", c.Must(c.Dir, "squeue", "-h", "-j", job, "-o", "%N")))
	c.Dev("kill", nodes[0])
	c.Dev("kill", leader)
	b.waitText("#attempt-2", "Running")
	b.waitText("#attempt-1", "Hardware")
	b.waitText("#attempt-1", nodes[0])
	b.waitText("#attempt-2", "step ")
	b.waitText(".job-log", "resumed from")
	b.waitText("#gpus", nodes[1])
	b.requireNoReload()
	b.screenshot("job-recovered")

	// The other pages know of the recovery, and explain a job that has to wait.
	waiting := c.Must(c.Dir, "sbatch", "--parsable", "--job-name=evaluate", "--nodes=2", "--gpus-per-node=8", "--time=30", "--wrap", "true")
	b.open("/jobs/" + waiting)
	b.waitText("#waiting", "GPUs free")
	b.screenshot("job-pending")
	b.open("/jobs")
	b.waitColumn(".job-name", "evaluate", "digits")
	b.screenshot("jobs")
	b.open("/")
	b.waitText("#attention", nodes[0])
	b.waitText("#restarts", "digits")
	b.screenshot("overview")

	b.open("/jobs/" + job)
	b.click("#cancel")
	b.waitText(".confirmation", "of work is lost")
	b.screenshot("job-cancel")
	b.click("#confirm")
	b.waitText("#job-state", "Cancelled")
}

func TestTheJobPageRespectsRightsAndKeepsUsersTextAsText(t *testing.T) {
	const markup = `<img src=x id=planted>`
	c := startCluster(t, "--controllers", "1", "--nodes", "1", "--kill-grace", "2s")
	script := c.Script("markup.sh", "#!/bin/sh\nprintf '\\033[31msecret "+markup+"\\033[0m\\n10%%\\r99%%'\nsleep 3600\n")
	running := c.Must(c.Dir, "sbatch", "--parsable", "--requeue", "--job-name="+markup, "--comment="+markup, script)
	pending := c.Must(c.Dir, "sbatch", "--parsable", "--begin=now+1hour", "--dependency=afterok:"+running, "--array=0-3", script)
	b := openBrowser(t)

	// Markup stays text.
	b.logIn(loginLink(c))
	b.open("/jobs/" + running)
	b.waitText("h1", markup)
	b.waitText("#details", markup)
	b.waitText(".job-log", "secret "+markup+"\n99%")
	if evaluate[bool](b, `document.querySelector("#planted") !== null`) {
		t.Error("a user's text became an element")
	}

	// The owner holds and releases one element of an array.
	b.open("/jobs/" + pending + "_2")
	b.waitText("#dependencies", "Waiting")
	b.click("#hold")
	b.click("#confirm")
	b.waitText("#job-state", "Held")
	if held := strings.Count(c.Must(c.Dir, "squeue", "-h", "-r", "-j", pending, "-o", "%r"), "JobHeld"); held != 1 {
		t.Errorf("%d elements are held, want 1", held)
	}
	b.click("#release")
	b.click("#confirm")
	b.waitText("#job-state", "Pending")

	// The array's list acts on all elements.
	for _, verb := range []string{"hold", "release"} {
		b.open("/jobs?array=" + pending)
		b.click("#" + verb)
		b.click("#confirm")
		b.waitFor(`location.search.startsWith("?array=")`)
		for _, reason := range strings.Fields(c.Must(c.Dir, "squeue", "-h", "-r", "-j", pending, "-o", "%r")) {
			if isHeld := strings.HasPrefix(reason, "JobHeld"); isHeld != (verb == "hold") {
				t.Errorf("after %s of the array, an element has the reason %s", verb, reason)
			}
		}
	}

	// A read-only viewer has no buttons, and the forms are refused.
	b.open("/jobs/" + running + "/cancel")
	requestID := evaluate[string](b, `document.querySelector("[name=request_id]").value`)
	b.logIn(loginLink(c, "--read-only"))
	b.open("/jobs/" + running)
	b.waitText("#job-state", "Running")
	if buttons := b.text("main .actions a"); buttons != "" {
		t.Errorf("a read-only viewer has the buttons %q", buttons)
	}
	for _, path := range []string{running + "/cancel", running + "/requeue", pending + "_1/hold", pending + "_1/release"} {
		if answer := submitJobForm(b, path, requestID); !strings.HasPrefix(answer, "403 ") || !strings.Contains(answer, "read-only") {
			t.Errorf("posting %s answered %s", path, answer)
		}
	}

	// Another user reads no output and cancels nothing.
	b.logIn(loginLinkOfUser(t, c, "nobody"))
	b.open("/jobs/" + running)
	b.waitText("#output", "You may not see this job's output")
	b.open("/jobs/" + running + "/log")
	if shown := b.text("body"); strings.Contains(shown, "secret") || !strings.Contains(shown, "only its owner and operators") {
		t.Errorf("another user's request for the output answered %q", shown)
	}
	b.open("/jobs/" + running)
	if answer := submitJobForm(b, running+"/cancel", requestID); !strings.Contains(answer, "Could not cancel") {
		t.Errorf("another user's cancellation answered %s", answer)
	}
	if state := c.Must(c.Dir, "squeue", "-h", "-j", running, "-o", "%T"); state != "RUNNING" {
		t.Errorf("the job is %s after refused changes", state)
	}

	// The owner requeues it.
	b.logIn(loginLink(c))
	b.open("/jobs/" + running)
	b.click("#requeue")
	b.click("#confirm")
	b.waitText("#attempt-1", "Requeued")
}

// submitJobForm posts a confirmation that the page did not offer, and returns the status and the text of the answer's main element.
func submitJobForm(b *browser, path, requestID string) string {
	return evaluate[string](b, fmt.Sprintf(`fetch(%s, {method: "POST", body: new URLSearchParams({request_id: %s})})
		.then(async answer => answer.status + " " + (await answer.text()).split("<main").pop())`, strconv.Quote("/jobs/"+path), strconv.Quote(requestID)))
}

// loginLinkOfUser makes links with a service token of another user of this machine.
func loginLinkOfUser(t *testing.T, c *cluster.Cluster, user string) func() string {
	t.Helper()
	exports := c.Must(c.Dir, "muster", "token", "create", "console-test", "--env", "--user", user)
	return func() string {
		command := exec.Command("sh", "-ec", exports+"\n"+filepath.Join(cluster.Bin(t), "muster")+" console")
		command.Env, command.Stderr = c.Env, t.Output()
		link, err := command.Output()
		if err != nil {
			t.Fatalf("muster console as %s: %v", user, err)
		}
		return strings.TrimSpace(string(link))
	}
}
