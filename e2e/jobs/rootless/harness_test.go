//go:build integration

package rootless

import (
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/container/named"
	"github.com/muster-hpc/muster/node/run/container/oci"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// The user has no account on the machine.
const (
	uid, gid   = 54321, 54322
	otherGroup = 54323
)

const patience = 2 * time.Minute

// programs has copies of the built programs, because the user may not have access to the repository.
var programs string

func TestMain(m *testing.M) {
	if os.Getuid() == 0 && os.Getenv(preparedVariable) == "" {
		os.Exit(runUnderEachRuntime())
	}
	var err error
	if programs, err = os.MkdirTemp("", "muster-rootless"); err == nil {
		err = os.Chmod(programs, 0o755)
	}
	for _, name := range []string{"muster-supervisor", "muster-container", "muster-slurm", "muster-srun", "muster-agent", "muster"} {
		if err == nil {
			err = copyProgram(filepath.Join("../../../bin", name), filepath.Join(programs, name))
		}
	}
	code := 1
	if err == nil {
		code = m.Run()
	} else {
		fmt.Fprintln(os.Stderr, "run make build first:", err)
	}
	_ = os.RemoveAll(programs)
	os.Exit(code)
}

func copyProgram(from, to string) error {
	return exec.Command("install", "-m", "755", from, to).Run()
}

// node has an image and the directories that an agent would have.
type node struct {
	t *testing.T
	// dir has a comma and a colon, which separate the options of overlayfs.
	dir string
	// image and data belong to the user.
	image, data string
}

func newNode(t *testing.T) *node {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("needs root, to run steps as an ordinary user")
	}
	if err := oci.Check(os.Getenv("MUSTER_TEST_RUNTIME")); err != nil {
		t.Skipf("%v (.ci/install-containers, .ci/install-frameworks)", err)
	}
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		t.Skip("needs busybox-static (.ci/install-containers)")
	}
	pattern := "muster,node:"
	if isSiteRuntime(runtimeName()) { // They take neither character in the path of a root.
		pattern = "muster-node"
	}
	dir, err := os.MkdirTemp("/var/tmp", pattern)
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	must(t, os.Chmod(dir, 0o755))
	n := &node{t: t, dir: dir, image: filepath.Join(dir, "image"), data: filepath.Join(dir, "data")}
	n.write("data/input", "data\n")
	n.write("image/etc/passwd", "root:x:0:0:root:/root:/bin/sh\n")
	n.write("image/app/version", "one\n")
	n.write("image/bin/busybox", "")
	must(t, copyProgram(busybox, filepath.Join(n.image, "bin/busybox")))
	for _, applet := range strings.Fields("sh cat id ls grep sleep touch mount tty stty ip readlink stat mkdir rm true") {
		must(t, os.Symlink("busybox", filepath.Join(n.image, "bin", applet)))
	}
	n.giveTo(n.image, uid)
	n.giveTo(n.data, uid)
	return n
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// write creates an executable file below the node's directory, and returns its path.
func (n *node) write(name, text string) string {
	n.t.Helper()
	path := filepath.Join(n.dir, name)
	must(n.t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(n.t, os.WriteFile(path, []byte(text), 0o755))
	return path
}

func (n *node) giveTo(dir string, owner int) {
	must(n.t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { return os.Lchown(path, owner, gid) }))
}

// describeTree lists the names, sizes and times of the files below a directory.
func (n *node) describeTree(dir string) string {
	var text strings.Builder
	must(n.t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			fmt.Fprintln(&text, path, info.Size(), info.ModTime())
		}
		return err
	}))
	return text.String()
}

// plan returns a step with one task for each script, all in one container.
func (n *node) plan(options *apiv1.Container, scripts ...string) *supervisorv1.StepPlan {
	namedDir, err := named.UserDir(filepath.Join(n.dir, "named"), uid, gid)
	must(n.t, err)
	container := &supervisorv1.ContainerPlan{
		Options: options, Image: &supervisorv1.ContainerImage{Reference: "busybox", Root: n.image, Env: []string{"PATH=/bin"}, WorkDir: "/app"},
		Program: filepath.Join(programs, "muster-container"), Runtime: os.Getenv("MUSTER_TEST_RUNTIME"), NamedDir: namedDir,
		User: "trainer", Home: n.data, CdiDirs: []string{filepath.Join(n.dir, "cdi")},
	}
	plan := &supervisorv1.StepPlan{
		Label: "17.1.0", Uid: uid, Gid: gid, Groups: []uint32{otherGroup}, Umask: 0o077, WorkDir: "/only/on/the/login/host",
		KillGraceMs: 60_000, Cookie: rand.Text(), Containers: []*supervisorv1.ContainerPlan{container},
	}
	for rank, script := range scripts {
		container.Ranks = append(container.Ranks, uint32(rank))
		plan.Tasks = append(plan.Tasks, &supervisorv1.TaskPlan{
			Rank: uint32(rank), Args: []string{"sh", "-c", script}, StdinPath: os.DevNull,
			Env: []string{"PATH=/only/on/the/node", fmt.Sprint("SLURM_PROCID=", rank), fmt.Sprint("SLURM_LOCALID=", rank)},
		})
	}
	return plan
}

func bind(source, target string, flags ...string) *apiv1.ContainerMount {
	return &apiv1.ContainerMount{Source: source, Target: target, Flags: flags}
}

type step struct {
	*run.Handle
	t   *testing.T
	ctx context.Context
	dir string
}

// start runs a step. At the end of the test no process of it may be left.
func (n *node) start(plan *supervisorv1.StepPlan) *step {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	s := &step{t: n.t, ctx: ctx, dir: filepath.Join(n.dir, "step-"+plan.GetCookie())}
	must(n.t, os.Mkdir(s.dir, 0o711))
	var err error
	s.Handle, err = run.Launch(ctx, s.dir, plan, filepath.Join(programs, "muster-supervisor"))
	must(n.t, err)
	n.t.Cleanup(func() {
		defer cancel()
		if _, err := s.End(ctx, &supervisorv1.Terminate{}); err == nil {
			s.wait()
			_ = s.Dismiss(ctx)
		}
		_ = s.Close()
		s.eventually("the supervisor exits", func() bool { alive, _ := run.Alive(s.dir); return !alive })
		if left, err := run.KillLeftovers(ctx, plan.GetCookie()); left != 0 || err != nil {
			n.t.Errorf("%d processes of the step were left: %v", left, err)
		}
	})
	_, err = s.Begin(ctx, &supervisorv1.Start{})
	must(n.t, err)
	return s
}

// wait returns the exits of the tasks, each as CODE:SIGNAL.
func (s *step) wait() string {
	s.t.Helper()
	s.eventually("the step ends", func() bool { return s.State().GetPhase() >= supervisorv1.Phase_PHASE_ENDED })
	var exits []string
	for _, task := range s.State().GetTasks() {
		exits = append(exits, fmt.Sprintf("%d:%d", task.GetExit().GetCode(), task.GetExit().GetSignal()))
	}
	return strings.Join(exits, " ")
}

func (s *step) eventually(what string, isTrue func() bool) {
	s.t.Helper()
	for !isTrue() {
		if s.ctx.Err() != nil {
			s.t.Fatalf("timed out until %s; state %v; output %q", what, s.State(), s.output())
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func (s *step) awaitOutput(text string) {
	s.t.Helper()
	s.eventually("the step prints "+text, func() bool { return strings.Contains(s.output(), text) })
}

// output returns the standard errors of the tasks, then their standard outputs.
func (s *step) output() string {
	var text strings.Builder
	for _, name := range []func(uint32) string{run.ErrFile, run.OutFile} {
		for _, task := range s.State().GetTasks() {
			data, _ := os.ReadFile(filepath.Join(s.dir, name(task.GetRank())))
			text.Write(data)
		}
	}
	return text.String()
}

// expect waits for the end, and compares the exits and the whole output.
func (s *step) expect(exits, output string) {
	s.t.Helper()
	if got := s.wait(); got != exits || s.output() != output {
		s.t.Errorf("the step ended with %s and printed\n%s\nwant %s and\n%s", got, s.output(), exits, output)
	}
}

// expectParts is expect for output that has other text around the parts.
func (s *step) expectParts(exits string, parts ...string) {
	s.t.Helper()
	got := s.wait()
	for _, part := range parts {
		if got != exits || !strings.Contains(s.output(), part) {
			s.t.Errorf("the step ended with %s and printed\n%s\nwant %s and %q", got, s.output(), exits, part)
		}
	}
}
