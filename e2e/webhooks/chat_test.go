package webhooks

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/cluster"
)

func testChat(t *testing.T, c *cluster.Cluster) {
	texts := make(chan string, 100)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		var message struct{ Text string }
		if err := json.NewDecoder(request.Body).Decode(&message); err != nil {
			t.Error(err)
		}
		texts <- message.Text
	}))
	defer server.Close()
	if out := c.Must(c.Dir, "muster", "webhook", "add", "chat", "--chat", "--url", server.URL+"/hooks/t0ken"); out != "" {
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
