package storage

import (
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// patience bounds every wait; nothing is asserted about time.
const patience = 2 * time.Minute

var nodes = []string{"n1", "n2"}

// site is a cluster of two nodes that have a mount namespace each. The test's own namespace is the submit host's.
type site struct {
	*cluster.Cluster
	t *testing.T
	// holders are the processes that keep the nodes' namespaces.
	holders map[string]string
}

// newSite starts the cluster. Call it where cluster.OwnNetwork returns true.
func newSite(t *testing.T, flags ...string) *site {
	cluster.IP(t, "link set lo up")
	s := &site{t: t, holders: map[string]string{}}
	real, bin := cluster.Bin(t), t.TempDir()
	must(t, os.Chmod(filepath.Dir(bin), 0o711)) // other users run the commands
	for _, name := range []string{"muster", "muster-controller", "muster-supervisor", "slurm"} {
		must(t, os.Symlink(filepath.Join(real, name), filepath.Join(bin, name)))
	}
	script := "#!/bin/sh\ncase \" $* \" in\n"
	for _, node := range nodes {
		s.holders[node] = holdNamespace(t)
		script += fmt.Sprintf("*' --name %s '*) pid=%s ;;\n", node, s.holders[node])
	}
	script += "esac\nexec nsenter --mount --target $pid " + real + "/muster-agent \"$@\"\n"
	must(t, os.WriteFile(filepath.Join(bin, "muster-agent"), []byte(script), 0o755))
	s.Cluster = cluster.Up(t, append([]string{"--bin", bin, "--controllers", "1", "--nodes", "2"}, flags...)...)
	return s
}

// holdNamespace starts a process in a new mount namespace and returns its pid.
func holdNamespace(t *testing.T) string {
	holder := exec.Command("sleep", "infinity")
	holder.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	must(t, holder.Start())
	t.Cleanup(func() {
		_ = holder.Process.Kill()
		_ = holder.Wait()
	})
	return strconv.Itoa(holder.Process.Pid)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// part returns the site for a subtest, whose jobs are cancelled at its end.
func (s *site) part(t *testing.T) *site {
	t.Cleanup(func() { s.Run("/", "scancel", "--user=root") })
	return &site{Cluster: s.For(t), t: t, holders: s.holders}
}

// on returns a command that runs in a node's namespace.
func (s *site) on(node string, args ...string) *exec.Cmd {
	return exec.Command("nsenter", append([]string{"--mount", "--target", s.holders[node]}, args...)...)
}

func (s *site) run(cmd *exec.Cmd) {
	s.t.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
}

// share is a shared file system: a bind mount of disk at point.
type share struct {
	*site
	disk, point string
}

// newShare makes a file system with a directory "run", and mounts it on the submit host and on some nodes.
func (s *site) newShare(on ...string) *share {
	dir := s.t.TempDir()
	fs := &share{site: s, disk: dir + "/disk", point: dir + "/data"}
	must(s.t, os.MkdirAll(fs.disk+"/run", 0o755))
	must(s.t, os.Mkdir(fs.point, 0o755))
	s.run(exec.Command("mount", "--bind", fs.disk, fs.point))
	s.t.Cleanup(func() {
		must(s.t, syscall.Unmount(fs.point, syscall.MNT_DETACH))
		if stray, _ := os.ReadDir(fs.point); len(stray) > 0 {
			s.t.Errorf("%s was created on the bare mount point", stray[0].Name())
		}
	})
	fs.mount(on...)
	return fs
}

func (fs *share) mount(on ...string) {
	for _, node := range on {
		fs.run(fs.on(node, "mount", "--bind", fs.disk, fs.point))
	}
}

func (fs *share) unmount(on ...string) {
	for _, node := range on {
		fs.run(fs.on(node, "umount", "--lazy", "--no-canonicalize", "--internal-only", fs.point))
	}
}

// cover mounts a FUSE file system over the share on a node. It does not answer until the returned device is served or closed.
func (fs *share) cover(node string) *os.File {
	fd, err := syscall.Open("/dev/fuse", syscall.O_RDWR|syscall.O_CLOEXEC, 0)
	if err != nil {
		fs.t.Skipf("needs FUSE: %v", err)
	}
	device := os.NewFile(uintptr(fd), "/dev/fuse")
	fs.t.Cleanup(func() { device.Close() })
	cmd := fs.on(node, "mount", "--no-canonicalize", "--internal-only", "-t", "fuse",
		"-o", "fd=3,rootmode=40000,user_id=0,group_id=0,allow_other", "broken", fs.point)
	cmd.ExtraFiles = []*os.File{device}
	fs.run(cmd)
	return device
}

// failWith answers every FUSE request with an error, until the file system is unmounted. The layouts are those of linux/fuse.h.
func failWith(device *os.File, errno syscall.Errno) {
	const opInit, protocolMajor, protocolMinor, maxWrite = 26, 7, 22, 4096
	order, request := binary.NativeEndian, make([]byte, 1<<17)
	for {
		if _, err := device.Read(request); err != nil {
			return
		}
		status, body := -int32(errno), []byte(nil)
		if order.Uint32(request[4:]) == opInit {
			status = 0
			for _, field := range []uint32{protocolMajor, protocolMinor, 0, 0, 0, maxWrite} {
				body = order.AppendUint32(body, field)
			}
		}
		reply := order.AppendUint32(order.AppendUint32(nil, uint32(16+len(body))), uint32(status))
		_, _ = device.Write(append(append(reply, request[8:16]...), body...)) // some requests take no reply
	}
}

// waitForText waits until a file contains a text.
func (s *site) waitForText(file, text string) {
	s.t.Helper()
	s.Eventually(patience, fmt.Sprintf("%s contains %q", file, text), func() bool {
		data, _ := os.ReadFile(file)
		return strings.Contains(string(data), text)
	})
}

// waitForNode waits until a node's description contains a text, or does not.
func (s *site) waitForNode(node, text string, contains bool) {
	s.t.Helper()
	s.poll(fmt.Sprintf("node %s shows %q: %v", node, text, contains), func() bool {
		return strings.Contains(s.Must("/", "scontrol", "show", "node", node), text) == contains
	})
}

// waitForOutage waits until all nodes report an outage and the job waits for it, and checks that no node is drained.
func (s *site) waitForOutage(job, text string) {
	s.t.Helper()
	s.poll("job "+job+" waits for storage", func() bool {
		if state, _ := s.JobState(job); state == "FAILED" || state == "COMPLETED" {
			s.t.Fatalf("job %s is %s", job, state)
		}
		return s.Must("/", "squeue", "-h", "-j", job, "-o", "%T %r") == "PENDING StorageUnavailable"
	})
	for _, node := range nodes {
		s.waitForNode(node, text, true)
	}
	s.poll("job "+job+" says why it waits", func() bool { return strings.Contains(s.Must("/", "muster", "show", "job", job), text) })
	if states := s.Must("/", "sinfo", "-h", "-o", "%T"); strings.Contains(states, "drain") {
		s.t.Errorf("the nodes are %s", states)
	}
}

// poll is Eventually for conditions that run commands.
func (s *site) poll(what string, holds func() bool) {
	s.t.Helper()
	s.Eventually(patience, what, func() bool {
		if holds() {
			return true
		}
		time.Sleep(200 * time.Millisecond)
		return false
	})
}
