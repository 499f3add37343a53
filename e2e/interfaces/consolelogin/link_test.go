package consolelogin

import (
	"bytes"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/rpc/requestid"
)

func TestLogins(t *testing.T) {
	c := cluster.Up(t, "--nodes", "1")
	c.Eventually(patience, "every controller has announced its console", func() bool {
		return strings.Count(c.Run(c.Dir, "muster", "--json", "console").Stdout, "/login#") == 3
	})
	t.Run("a link works once across all controllers", func(t *testing.T) { testLinkWorksOnce(t, c.For(t)) })
	t.Run("a login holds everywhere until the logout", func(t *testing.T) { testLogout(t, c.For(t)) })
	t.Run("other origins change nothing", func(t *testing.T) { testOtherOrigins(t, c.For(t)) })
	t.Run("a read-only login changes nothing", func(t *testing.T) { testReadOnly(t, c.For(t)) })
	t.Run("secrets are not stored, and are no bearer tokens", func(t *testing.T) { testSecrets(t, c.For(t)) })
	t.Run("a login is bound by its service token", func(t *testing.T) { testServiceToken(t, c.For(t)) })
	t.Run("a job gets no link", func(t *testing.T) { testJob(t, c.For(t)) })
	t.Run("single sign-on", func(t *testing.T) { testSingleSignOn(t, c.For(t)) })
	t.Run("a login outlives the leader and the quorum", func(t *testing.T) { testQuorumLoss(t, c.For(t)) })
}

func testLinkWorksOnce(t *testing.T, c *cluster.Cluster) {
	l, preview := newLink(t, c), newBrowser(t, c)
	if left := time.Until(l.LoginExpireTime); left > time.Hour {
		t.Errorf("the login lasts %v, longer than an agent's token", left)
	}
	for _, method := range []string{http.MethodGet, http.MethodHead} {
		preview.want("a preview", preview.send(method, l.consoles()[0]+"/login?link="+l.secret(), "", http.Header{}), http.StatusOK)
	}
	var logins atomic.Int32
	var group sync.WaitGroup
	for _, console := range slices.Repeat(l.consoles(), 3) {
		b := newBrowser(t, c)
		group.Go(func() {
			if b.post(console, "/login", url.Values{"link": {l.secret()}}).StatusCode == http.StatusSeeOther {
				logins.Add(1)
			}
		})
	}
	group.Wait()
	if logins.Load() != 1 {
		t.Errorf("one link gave %d logins", logins.Load())
	}
}

func testLogout(t *testing.T, c *cluster.Cluster) {
	l, b := newLink(t, c, "--read-only"), newBrowser(t, c)
	b.want("a page without a login", b.get(l.consoles()[0]+somePage), http.StatusUnauthorized)
	cookie := b.logIn(l)
	isProtected := cookie.Secure && cookie.HttpOnly && cookie.SameSite == http.SameSiteLaxMode && strings.HasPrefix(cookie.Name, "__Host-")
	if !isProtected || l.Role != "read-only" {
		t.Errorf("the role is %s, and the cookie %v", l.Role, cookie)
	}
	for _, console := range l.consoles() {
		b.want("a page", b.get(console+somePage), http.StatusOK)
	}
	b.want("logging out", b.post(l.consoles()[1], "/logout", nil), http.StatusOK)
	for _, console := range l.consoles() {
		copied := http.Header{"Cookie": {cookie.Name + "=" + cookie.Value}}
		b.want("a copy of the cookie", b.send(http.MethodGet, console+somePage, "", copied), http.StatusUnauthorized)
	}
}

func testOtherOrigins(t *testing.T, c *cluster.Cluster) {
	l, b := newLink(t, c), newBrowser(t, c)
	console := l.consoles()[0]
	got := b.post(console, "/login", url.Values{"link": {l.URL}, "next": {"//other.example/"}})
	if target := got.Header.Get("Location"); target != "/" {
		t.Errorf("the login leads to %q", target)
	}
	for _, header := range []http.Header{
		{}, {"Origin": {"null"}}, {"Origin": {l.consoles()[1]}}, {"Origin": {strings.Replace(console, "https", "http", 1)}},
		{"Sec-Fetch-Site": {"same-site"}}, {"Sec-Fetch-Site": {"cross-site"}},
	} {
		for _, path := range []string{"/login", "/logout", "/jobs/1/cancel"} {
			b.want("a POST from elsewhere to "+path, b.send(http.MethodPost, console+path, "", header.Clone()), http.StatusForbidden)
		}
	}
	b.get(console + "/logout")
	b.want("a page", b.get(console+somePage), http.StatusOK)
}

func testReadOnly(t *testing.T, c *cluster.Cluster) {
	job := c.Must(c.Dir, "sbatch", "--parsable", "--hold", "--wrap", "true")
	cancel := func(l link) answer {
		b := newBrowser(t, c)
		b.logIn(l)
		return b.post(l.consoles()[0], "/jobs/"+job+"/cancel", url.Values{"request_id": {requestid.New()}})
	}
	refused := cancel(newLink(t, c, "--read-only"))
	if state, _ := c.JobState(job); refused.StatusCode != http.StatusForbidden || state != "PENDING" {
		t.Fatalf("a read-only login's cancellation got status %d, and the job is %s", refused.StatusCode, state)
	}
	if allowed := cancel(newLink(t, c)); allowed.StatusCode != http.StatusSeeOther {
		t.Errorf("the same form with a full login: status %d\n%s", allowed.StatusCode, allowed.text)
	}
}

func withToken(t *testing.T, c *cluster.Cluster, token string) *cluster.Cluster {
	holder := c.For(t)
	holder.Env = append(slices.Clone(c.Env), "MUSTER_TOKEN="+token)
	return holder
}

func testSecrets(t *testing.T, c *cluster.Cluster) {
	unused, used := newLink(t, c), newLink(t, c)
	secrets := []string{unused.secret(), newBrowser(t, c).logIn(used).Value}
	for _, secret := range secrets {
		if got := withToken(t, c, secret).Run(c.Dir, "muster", "whoami"); !strings.Contains(got.Stderr, "belongs to the web console") {
			t.Errorf("as a bearer token: %+v", got)
		}
	}
	secrets = append(secrets, used.secret())
	for _, dir := range []string{"logs", "c1"} {
		err := filepath.WalkDir(filepath.Join(c.Dir, dir), func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() {
				return nil // the controller removes files meanwhile
			}
			content, _ := os.ReadFile(path)
			if slices.ContainsFunc(secrets, func(secret string) bool { return bytes.Contains(content, []byte(secret)) }) {
				t.Errorf("%s has a secret", path)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func testServiceToken(t *testing.T, c *cluster.Cluster) {
	token := c.Must(c.Dir, "muster", "token", "create", "wall", "--role", "read-only", "--ttl", "20m")
	l, b := newLink(t, withToken(t, c, token)), newBrowser(t, c)
	if l.Role != "read-only" || time.Until(l.LoginExpireTime) > 20*time.Minute {
		t.Errorf("the login has the role %s until %v", l.Role, l.LoginExpireTime)
	}
	b.logIn(l)
	b.want("a page", b.get(l.consoles()[1]+somePage), http.StatusOK)
	c.Must(c.Dir, "muster", "token", "revoke", "wall")
	b.want("a page after the revocation", b.get(l.consoles()[1]+somePage), http.StatusUnauthorized)
}

func testJob(t *testing.T, c *cluster.Cluster) {
	newLink(t, c) // the agent now has this user's token in its cache
	got := c.Run(c.Dir, "srun", "--mem=100M", "sh", "-c", `muster console; MUSTER_TOKEN=$(muster token create of-job) muster console`)
	if got.Stdout != "" || !strings.Contains(got.Stderr, "a job cannot create") || !strings.Contains(got.Stderr, "was created by a job") {
		t.Errorf("in a job: %+v", got)
	}
}

func testQuorumLoss(t *testing.T, c *cluster.Cluster) {
	leader := c.Leader()
	others := slices.DeleteFunc([]string{"c1", "c2", "c3"}, func(name string) bool { return name == leader })
	l, b := newLink(t, c, "--controller", others[0]), newBrowser(t, c)
	b.logIn(l)
	page := l.consoles()[0] + somePage
	isServed := func() bool { return b.get(page).StatusCode == http.StatusOK }
	c.Dev("kill", leader)
	c.Eventually(patience, "a page is served under a new leader", isServed)
	c.Dev("kill", others[1])
	c.Eventually(patience, "the page says that there is no quorum", func() bool {
		got := b.get(page)
		return got.Header.Get("Muster-Console") == "no-quorum" && strings.Contains(got.text, "no quorum")
	})
	c.Dev("start", leader)
	c.Eventually(patience, "the same login works again", isServed)
}
