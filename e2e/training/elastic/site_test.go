package elastic

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

var patience = cluster.Slack(30 * time.Second)

// site is a cluster whose jobs avoid n1, because that node's agent authenticates the test's commands.
type site struct {
	*cluster.Cluster
	t *testing.T
}

func startSite(t *testing.T, nodes string, flags ...string) *site {
	s := &site{cluster.Up(t, append(flags, "--nodes", nodes, "--lease", "3s", "--fence-window", "2s")...), t}
	s.configure(func(c *apiv1.Configuration) { c.Settings.PreemptGraceS = 1 })
	s.AwaitWitnesses()
	return s
}

func (s *site) submit(script string, options ...string) (id string) {
	s.t.Helper()
	args := append([]string{"--parsable", "--exclusive", "--exclude=n1", "-o", "out.%j"}, options...)
	return s.Must(s.Dir, "sbatch", append(args, "--wrap", script)...)
}

func (s *site) read(name string) string {
	if !filepath.IsAbs(name) {
		name = filepath.Join(s.Dir, name)
	}
	text, _ := os.ReadFile(name) // It is missing at first.
	return string(text)
}

func (s *site) touch(name string) {
	if err := os.WriteFile(filepath.Join(s.Dir, name), nil, 0o644); err != nil {
		s.t.Fatal(err)
	}
}

// awaitOutput waits for any of some texts.
func (s *site) awaitOutput(id string, texts ...string) {
	s.t.Helper()
	isWritten := func(text string) bool { return strings.Contains(s.read("out."+id), text) }
	for end := time.Now().Add(patience); !slices.ContainsFunc(texts, isWritten); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			s.t.Fatalf("job %s has not written %q:\n%s\n%s", id, texts, s.read("out."+id), s.Must(s.Dir, "squeue", "-o", "%i %T %r %N"))
		}
	}
}

func (s *site) configure(change func(*apiv1.Configuration)) {
	s.t.Helper()
	api := s.Client()
	defer api.Close()
	known, err := api.Cluster().GetCluster(s.t.Context(), &apiv1.GetClusterRequest{})
	if err != nil {
		s.t.Fatal(err)
	}
	configuration := proto.CloneOf(known.Configuration)
	change(configuration)
	if _, err := api.Cluster().Configure(s.t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: configuration}); err != nil {
		s.t.Fatal(err)
	}
}
