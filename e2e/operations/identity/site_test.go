package identity

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/login"
)

// guest is an ordinary user whom every Linux system has.
const guest = "nobody"

var patience = cluster.Slack(30 * time.Second)

// createToken returns what `muster token create --json` prints.
func createToken(t *testing.T, c *cluster.Cluster, args ...string) (created login.Login) {
	t.Helper()
	if err := json.Unmarshal([]byte(c.Must(c.Dir, "muster", append([]string{"--json", "token", "create"}, args...)...)), &created); err != nil {
		t.Fatal(err)
	}
	return created
}

// connectTo returns a client with a token that calls one controller only.
func connectTo(t *testing.T, address string, with login.Login) *client.Client {
	t.Helper()
	api, err := client.OpenRemote(client.Remote{Controllers: []string{address}, CAPEM: []byte(with.CAPEM), Token: with.Token, Timeout: patience})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(api.Close)
	return api
}

// laptop runs commands with an empty home directory and no agent.
type laptop struct {
	t    *testing.T
	home string
	*cluster.Cluster
}

func newLaptop(t *testing.T, c *cluster.Cluster, variables ...string) laptop {
	l := laptop{t: t, home: t.TempDir(), Cluster: c.For(t)}
	l.Env = slices.Concat([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + l.home, "USER=laptop-user", "MUSTER_ROOT=" + l.home}, variables)
	return l
}

func (l laptop) loginFile() string { return filepath.Join(l.home, ".config/muster/login.json") }

// wantOutput runs a command line whose words have no blanks.
func (l laptop) wantOutput(line, want string) {
	l.t.Helper()
	words := strings.Fields(line)
	if got := l.Must(l.Dir, words[0], words[1:]...); !strings.Contains(got, want) {
		l.t.Errorf("%s printed %q; want %q", line, got, want)
	}
}

func (l laptop) wantFailure(line, stdin, want string) {
	l.t.Helper()
	words := strings.Fields(line)
	got := l.RunWith(cluster.Command{Dir: l.Dir, Name: words[0], Args: words[1:], Stdin: stdin})
	if got.Code == 0 || !strings.Contains(got.Stderr, want) {
		l.t.Errorf("%s: exit %d, %q; want a failure with %q", line, got.Code, got.Stderr, want)
	}
}

func (l laptop) logIn(stdin string, args ...string) {
	l.t.Helper()
	if got := l.RunWith(cluster.Command{Name: "muster", Args: append([]string{"login"}, args...), Stdin: stdin}); got.Code != 0 {
		l.t.Fatalf("muster login: exit %d\n%s", got.Code, got.Stderr)
	}
}
