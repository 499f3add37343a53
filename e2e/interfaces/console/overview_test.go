//go:build integration

package console

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestTheOverviewStaysLiveAndSaysWhenItCannot(t *testing.T) {
	c := startCluster(t, "--controllers", "3", "--nodes", "4")
	b := openBrowser(t)
	b.logIn(loginLink(c, "--controller", "c1"))
	b.waitText("#capacity", "4 nodes")
	b.waitText("#controllers", "Leader")
	b.markDocument()

	t.Log("the first Tab reaches the skip link, and / the box")
	b.press("\t")
	b.waitFor(`document.activeElement.className === "skip"`)
	b.press("/")
	b.waitFor(`document.activeElement.id === "jump"`)
	b.fill("#jump", "n2") // chromedp types the slash too, although the script has cancelled its key
	c.Must(c.Dir, "sbatch", "--hold", "--array", "1-7", "--wrap", "true")
	b.waitText("#reason-job_held_user", "7")
	b.waitFor(`document.activeElement.id === "jump" && document.activeElement.value === "n2"`)

	t.Log("a link keeps the focus while a section appears above it, and a reason stays text")
	b.actOn("#reason-job_held_user a", "e.focus()")
	c.Must(c.Dir, "scontrol", "update", "NodeName=n3", "State=DRAIN", "Reason=<b>fan</b>")
	b.waitText("#attention", "n3 <b>fan</b>")
	b.waitFor(`document.activeElement.matches("#reason-job_held_user a")`)
	b.screenshot("shell-overview")

	later := c.Must(c.Dir, "sbatch", "--parsable", "--begin=now+1hour", "--wrap", "true")
	form := openBrowser(t)
	form.logIn(loginLink(c, "--controller", "c1"))
	form.open("/jobs/" + later + "/cancel")

	t.Log("without a quorum the old data stays, below a banner, and a confirmed change says that it was not made")
	c.Dev("kill", "c2")
	c.Dev("kill", "c3")
	b.waitText("#no-quorum", "No quorum")
	form.click("#confirm")
	form.waitText("main", "Nothing was changed")
	b.waitText("#reason-job_held_user", "7")
	b.screenshot("shell-no-quorum")
	c.Dev("start", "c2")
	b.waitText("#attention", "c3: does not answer")
	b.waitNoText(".banners", "No quorum")
	c.WaitState(patience, later, "PENDING")
	form.click("#resend")
	form.waitText("#job-state", "Cancelled")

	t.Log("when the serving controller dies, the page links to the others")
	c.Dev("start", "c3")
	c.Dev("kill", "c1")
	b.waitText("#unreachable", "This controller does not answer")
	b.requireNoReload()
	b.screenshot("shell-unreachable")
	b.waitColumn("#unreachable a", "c2", "c3")
	b.click("#unreachable a") // c2 may have no leader yet; its page then loads again by itself
	b.waitText("#attention", "c1: does not answer")

	t.Log("a login that ends elsewhere is reported")
	evaluate[bool](b, `fetch("/logout", {method: "POST", redirect: "manual"}).then(() => true)`)
	b.waitText("#logged-out", "Your login has ended")
	evaluate[bool](b, "setTimeout(() => location.reload()), true")
	b.waitText("main", "Open the link that it prints")
	b.screenshot("login")
}

// brokenTraining saves once, and then crashes at every start.
const brokenTraining = `#!/bin/sh
if [ $MUSTER_ATTEMPT = 1 ]; then echo w > step-100; muster checkpoint commit step-100 --step 100; sleep 2; fi
exit 1
`

func TestTheOverviewTheStatusTheMetricsAndChatAgreeThatAJobNeedsAPerson(t *testing.T) {
	c := startCluster(t, "--controllers", "1", "--nodes", "1", "--metrics")
	c.Must(c.Dir, "muster", "apply", "-f", c.Script("quick.yaml", "settings: {progress_after_s: 60}\n")) // Retries pause for 6 s.
	var posted atomic.Value
	posted.Store("")
	chat := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		posted.Store(posted.Load().(string) + string(body))
	}))
	defer chat.Close()
	c.Must(c.Dir, "muster", "webhook", "add", "chat", "--chat", "--url", chat.URL)
	b := openBrowser(t)
	b.logIn(loginLink(c))
	b.waitText("main", "Nothing needs attention")

	job := c.Must(c.Dir, "sbatch", "--parsable", "--auto-resume", "-J", "<b>llm</b>", c.Script("train", brokenTraining))
	remedy := "muster release " + job
	c.Eventually(time.Minute, "the chat hears of the job", func() bool { return strings.Contains(posted.Load().(string), remedy) })
	b.open("/jobs/" + job)
	b.waitText("main", "This job needs a person")
	b.open("/")
	// Nothing is awaited: the list is never older than the job's page.
	for surface, text := range map[string]string{"overview": b.text("#attention"), "status": c.Must(c.Dir, "muster", "cluster", "status")} {
		t.Log(text)
		for _, want := range []string{"1 job in partition main needs a person (failing starts)", "<b>llm</b>", remedy} {
			if !strings.Contains(text, want) {
				t.Errorf("the %s lacks %q", surface, want)
			}
		}
	}
	b.screenshot("overview-needy-job")
	awaitMetrics(t, c, `muster_needing_attention{kind="jobs",level="failure"} 1`,
		`muster_jobs_needing_intervention{partition="main",reason="failing_starts"} 1`)

	c.Must(c.Dir, "scancel", job)
	b.waitText("main", "Nothing needs attention")
	if status := c.Must(c.Dir, "muster", "cluster", "status"); strings.Contains(status, "Attention") {
		t.Errorf("after the job has ended:\n%s", status)
	}
}

// awaitMetrics waits until the first controller reports all lines.
func awaitMetrics(t *testing.T, c *cluster.Cluster, lines ...string) {
	var status struct{ Processes []struct{ Metrics string } }
	if err := json.Unmarshal([]byte(c.Dev("status", "--json")), &status); err != nil {
		t.Fatal(err)
	}
	for _, line := range lines {
		c.Eventually(20*time.Second, "the metric "+line, func() bool {
			response, err := http.Get("http://" + status.Processes[0].Metrics + "/metrics")
			if err != nil {
				return false
			}
			defer response.Body.Close()
			page, _ := io.ReadAll(response.Body)
			return strings.Contains(string(page), "\n"+line+"\n")
		})
	}
}
