package webhooks

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// startChat returns the address of a receiver, and the texts that are posted to it.
func startChat(t *testing.T) (url string, texts chan string) {
	texts = make(chan string, 100)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		var message struct{ Text string }
		if err := json.NewDecoder(request.Body).Decode(&message); err != nil {
			t.Error(err)
		}
		texts <- message.Text
	}))
	t.Cleanup(server.Close)
	return server.URL, texts
}

func testChat(t *testing.T, c *cluster.Cluster) {
	url, texts := startChat(t)
	if out := c.Must(c.Dir, "muster", "webhook", "add", "chat", "--chat", "--url", url+"/hooks/t0ken"); out != "" {
		t.Errorf("a chat needs no secret, but got %q", out)
	}
	defer c.Must(c.Dir, "muster", "webhook", "remove", "chat")

	submit(c, 1, "--wait") // A job that needs nobody is not worth a message.
	job := c.Must(c.Dir, "sbatch", "--parsable", "-J", "<!channel>", "--on-failure=user-code:hold", "--wrap", "exit 3")
	defer c.Must(c.Dir, "scancel", job)
	select {
	case text := <-texts:
		if !strings.HasPrefix(text, "Job "+job+" needs intervention: `‹!channel› of ") {
			t.Errorf("the first message: %s", text)
		}
	case <-time.After(patience):
		t.Error("no message has arrived")
	}
	for _, line := range []string{"webhook list", "webhook list --json", "cluster status --json", "audit --json"} {
		if out := c.Must(c.Dir, "muster", strings.Fields(line)...); strings.Contains(out, "t0ken") {
			t.Errorf("muster %s shows the URL's path:\n%s", line, out)
		}
	}
}

// brokenTraining saves once, and then crashes at every start until the file "mended" exists. It reports no progress.
const brokenTraining = `#!/bin/sh
if [ $MUSTER_ATTEMPT = 1 ]; then echo w > step-100; muster checkpoint commit step-100 --step 100; sleep 2; fi
[ -e mended ] && exec sleep 600
exit 1
`

func TestHeavyAChatFollowsACrashLoopAcrossAChangeOfLeader(t *testing.T) {
	c := cluster.Up(t, "--controllers", "3", "--nodes", "2")
	url, texts := startChat(t)
	c.Must(c.Dir, "muster", "webhook", "add", "chat", "--chat", "--url", url)
	var heard []string
	await := func(text string) {
		t.Helper()
		c.Eventually(90*time.Second, "the message "+text, func() bool {
			for len(texts) > 0 {
				heard = append(heard, <-texts)
				t.Log(heard[len(heard)-1])
			}
			return slices.ContainsFunc(heard, func(line string) bool { return strings.Contains(line, text) })
		})
	}
	c.Must(c.Dir, "muster", "nodes", "drain", "n2", "--reason", "fan")
	job := c.Must(c.Dir, "sbatch", "--parsable", "--auto-resume", c.Script("train", brokenTraining))
	await("; user code")
	c.Must(c.Dir, "muster", "cluster", "transfer")
	await("needs intervention")
	c.Script("mended", "")
	c.Must(c.Dir, "muster", "release", job)
	await("it runs again")
	await("1 node drained or draining; n2: fan")
	if distinct := slices.Compact(heard); len(distinct) != 4 { // A new leader may repeat a message.
		t.Errorf("the chat got %d messages, want 4", len(distinct))
	}
}
