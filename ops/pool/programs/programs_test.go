package programs

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/ops/host/wake/waketest"
	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var gang = provider.Gang{Request: 7, JobID: 12, Members: []provider.Member{
	{Name: "p10", Token: "muster1.node.SECRET-a"}, {Name: "p9", Token: "muster1.node.SECRET_b"},
}}

// site has one script for all three programs, which works in dir. The provider logs to the file "log".
type site struct {
	*Provider
	t   *testing.T
	dir string
}

func newSite(t *testing.T, script string) site {
	dir := t.TempDir()
	program := filepath.Join(dir, "program")
	if err := os.WriteFile(program, []byte("#!/bin/sh\ncd "+dir+"\n"+script+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	job := &apiv1.Job{Id: 12, Spec: &apiv1.JobSpec{Partitions: []string{"main"}, Resources: &apiv1.ResourceRequest{Constraint: "ib", Exclusive: true}}}
	return site{t: t, dir: dir, Provider: &Provider{
		Pool:        &apiv1.NodePool{Name: "p", Provider: &apiv1.NodePool_Programs{Programs: &apiv1.ProgramsProvider{Resume: program, Suspend: program}}},
		ClusterName: "lab", Dir: filepath.Join(dir, "calls"), Path: []string{"", "/opt/muster/bin"},
		FindJob: func(uint32) *apiv1.Job { return job }, Log: slog.New(slog.NewTextHandler(log, nil)),
	}}
}

func (s site) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(s.dir, name))
	return string(text)
}

func (s site) hasCallFiles() bool {
	entries, _ := os.ReadDir(s.Dir)
	return len(entries) > 0
}

func TestResumeGetsAHostListAndItsFiles(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "/of/the/controller")
	t.Setenv("CLOUD_PROFILE", "prod")
	s := newSite(t, `{ echo "$#|$1|$SLURM_CLUSTER_NAME|$MUSTER_POOL|$MUSTER_POOL_REQUEST|${PATH%%:*}|$NOTIFY_SOCKET|$CLOUD_PROFILE"
stat -c %a "$MUSTER_JOIN_TOKENS"; cat "$MUSTER_JOIN_TOKENS" "$SLURM_RESUME_FILE"; } >seen`)
	if err := s.Start(t.Context(), gang); err != nil {
		t.Fatal(err)
	}
	want := `1|p[9-10]|lab|p|7|/opt/muster/bin||prod
600
p10 muster1.node.SECRET-a
p9 muster1.node.SECRET_b
{"all_nodes_resume":"p[9-10]","jobs":[{"extra":null,"features":"ib","job_id":12,"nodes_alloc":"p[9-10]","nodes_resume":"p[9-10]",` +
		`"oversubscribe":"NO","partition":"main","reservation":null}]}
`
	if got := s.read("seen"); got != want {
		t.Errorf("the program saw\n%s\nwant\n%s", got, want)
	}
	if s.hasCallFiles() {
		t.Error("the tokens outlive the program")
	}
}

func TestAFailureQuotesTheOutputWithoutTokens(t *testing.T) {
	s := newSite(t, `seq 100000; echo "no room for $(tail -1 "$MUSTER_JOIN_TOKENS")" >&2; exit 3`)
	err := s.Start(t.Context(), gang)
	if err == nil || !strings.HasSuffix(err.Error(), "failed (exit status 3): no room for p9 [join token]") {
		t.Errorf("got %v", err)
	}
	if log := s.read("log"); !strings.Contains(log, "99999") || strings.Contains(log, "SECRET") || len(log) > 2*maxLoggedBytes {
		t.Errorf("the log has %d bytes, and ends with %s", len(log), log[max(0, len(log)-200):])
	}
}

func TestAMissingProgramIsAnErrorUnlessItIsOptional(t *testing.T) {
	s := newSite(t, "")
	machines := []provider.Machine{{Name: "p1"}}
	s.Pool.GetPrograms().Suspend = filepath.Join(s.dir, "missing")
	if err := s.Stop(t.Context(), machines); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("suspend: %v", err)
	}
	if err := s.ReportFailure(t.Context(), machines); err != nil {
		t.Errorf("no resume_fail: %v", err)
	}
}

func TestAHungProgramIsKilledWithItsChildren(t *testing.T) {
	s := newSite(t, `sleep 600 & echo $! >child; wait`)
	// On a busy machine the deadline may come before the child does.
	for timeout := 200 * time.Millisecond; s.read("child") == "" && timeout < time.Minute; timeout *= 4 {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		err := s.Start(ctx, gang)
		cancel()
		if s.read("child") != "" && (err == nil || !strings.Contains(err.Error(), "was killed after")) {
			t.Fatalf("got %v", err)
		}
	}
	child, err := strconv.Atoi(strings.TrimSpace(s.read("child")))
	if err != nil {
		t.Fatal(err)
	}
	waketest.Eventually(s.t, "the child is dead", func() bool {
		stat, err := procstat.Read(child)
		return err != nil || stat.Exited()
	})
}

func TestAProgramOutlivesTheLeadersTerm(t *testing.T) {
	s := newSite(t, `echo yes >began; until [ -e go ] || [ ! -e program ]; do sleep 0.01; done; echo output; cat "$MUSTER_JOIN_TOKENS" >seen`)
	ctx, endTerm := context.WithCancel(t.Context())
	returned := make(chan error)
	go func() { returned <- s.Start(ctx, gang) }()
	waketest.Eventually(s.t, "the program runs", func() bool { return s.read("began") != "" })
	endTerm()
	if err := <-returned; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	if err := os.WriteFile(filepath.Join(s.dir, "go"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	waketest.Eventually(s.t, "the program's files are removed", func() bool { return !s.hasCallFiles() })
	if !strings.Contains(s.read("seen"), "SECRET") {
		t.Error("the program did not finish with its tokens")
	}
}
