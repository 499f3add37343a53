package disaster

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
)

// mountLoopDisk gives a host's controller a file system of its own, and returns its directory.
func (s *site) mountLoopDisk(h *hosts.Host) string {
	dir, image := h.Layout.ControllerDir(), filepath.Join(s.Dir, h.Name+".img")
	const script = `mkdir -p "$1" && truncate -s 256M "$2" && mkfs.ext4 -q "$2" && mount -o loop "$2" "$1"`
	if output, err := exec.Command("sh", "-c", script, "sh", dir, image).CombinedOutput(); err != nil {
		s.t.Skipf("needs root, loop devices and e2fsprogs: %v: %s", err, output)
	}
	s.t.Cleanup(func() {
		h.Kill()
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			s.t.Error(err)
		}
	})
	return dir
}

// freeze stops all writes to a mount point. A process of its own thaws it when its input ends, so also if the test is killed.
func (s *site) freeze(dir string) (thaw func()) {
	const script = `trap '' HUP INT TERM PIPE; mountpoint -q "$1" && fsfreeze -f "$1" || exit; echo frozen; read line; fsfreeze -u "$1"`
	command := exec.Command("sh", "-c", script, "sh", dir)
	command.Stderr, command.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Setsid: true}
	input, _ := command.StdinPipe() // Start fails as well if there is no pipe
	output, _ := command.StdoutPipe()
	if err := command.Start(); err != nil {
		s.t.Fatal(err)
	}
	thaw = sync.OnceFunc(func() {
		input.Close()
		if err := command.Wait(); err != nil {
			s.t.Errorf("freeze and thaw %s: %v", dir, err)
		}
	})
	s.t.Cleanup(thaw)
	if _, err := bufio.NewReader(output).ReadString('\n'); err != nil {
		s.t.Fatalf("freeze %s: %v", dir, err)
	}
	return thaw
}

// Without nodes and jobs the cluster is as quiet as it can be.
func TestAFollowerWithAFrozenDiskIsInTroubleEverywhere(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2, 0)
	c1, c2, c3 := s.Host("c1"), s.Host("c2"), s.Host("c3")
	disk := s.mountLoopDisk(c3)
	c3.Must("muster join " + s.Token("controller"))
	s.awaitOutput("c1", "muster cluster transfer c1; muster cluster upgrade check c2", "Safe to stop")

	thaw := s.freeze(disk)
	if outcome := c1.Run("muster cluster upgrade check c2"); outcome.Code == 0 || !strings.Contains(outcome.Stderr, "c3 (") {
		t.Errorf("right after the freeze the check exits with %d:\n%s%s", outcome.Code, outcome.Stdout, outcome.Stderr)
	}
	const stall = "stalled: a write to its disk has not finished"
	s.awaitOutput("c1", "muster cluster members | grep ^c3", stall)
	s.awaitOutput("c1", "muster doctor cluster", "c3: "+stall)
	s.awaitOutput("c3", "muster host status", "not ready: "+stall) // from /readyz
	s.awaitOutput("c3", "cat "+c3.Layout.LogDir()+"/*controller*", stall)

	c2.Must("muster host stop")
	s.awaitOutput("c1", "muster cluster status 2>&1", "scheduling is paused")
	c2.Must("muster host start")
	thaw()
	s.awaitOutput("c1", "muster doctor cluster", "3 healthy voters")
	c3.Must("muster host status")
}
