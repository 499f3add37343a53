//go:build integration

package packages

import (
	"bufio"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Software emulation on a busy machine is some 50 times slower than hardware.
const (
	// scriptTimeout bounds one script; installing the packages can take 4 minutes. The guest enforces it, so that its shell stays usable.
	scriptTimeout = 10 * time.Minute
	// guestTimeout bounds a boot or an answer.
	guestTimeout = scriptTimeout + time.Minute
)

// guest is a Debian machine under QEMU, without a network. testdata/build-image describes its shell.
type guest struct {
	t       *testing.T
	input   io.Writer
	answers chan string
}

func needGuest(t *testing.T) {
	t.Helper()
	if os.Getenv("MUSTER_TEST_SYSTEMD") == "" {
		t.Skip("boots a QEMU guest: run make test-systemd")
	}
	if runtime.GOARCH != "amd64" {
		t.Skip("the guest is built for amd64")
	}
	needPrograms(t, "qemu-system-x86_64")
}

// guestImage returns the directory with the guest's disk and kernel, which is cached for each version of the script that builds it.
func guestImage(t *testing.T) string {
	t.Helper()
	const builder = "testdata/build-image"
	script, err := os.ReadFile(builder)
	if err != nil {
		t.Fatal(err)
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(cache, "muster-test", fmt.Sprintf("guest-%.6x", sha256.Sum256(script)))
	if _, err := os.Stat(filepath.Join(dir, "root.img")); err == nil {
		return dir
	}
	if os.Geteuid() != 0 {
		t.Skip("building the guest's image needs root")
	}
	needPrograms(t, "mmdebstrap", "mke2fs")
	shell(t, ".", builder+` "$IMAGE"`, "IMAGE="+dir)
	return dir
}

// bootGuest starts a guest that has a copy of the directory files as /srv. Changes to its disk are discarded.
func bootGuest(t *testing.T, files, kernelOptions string) *guest {
	t.Helper()
	image, work := guestImage(t), t.TempDir()
	archive, console := filepath.Join(work, "files.tar"), filepath.Join(work, "console")
	shell(t, files, `tar -cf "$ARCHIVE" .`, "ARCHIVE="+archive)
	cmd := exec.Command("qemu-system-x86_64", "-accel", "tcg", "-smp", "2", "-m", "2048", "-nodefaults", "-display", "none",
		"-kernel", filepath.Join(image, "vmlinuz"),
		"-append", "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet mitigations=off no_timer_check "+kernelOptions,
		"-drive", "id=root,if=none,format=raw,snapshot=on,file="+filepath.Join(image, "root.img"),
		"-drive", "id=files,if=none,format=raw,snapshot=on,file="+archive,
		"-device", "nvme,serial=guest", "-device", "nvme-ns,drive=root,nsid=1", "-device", "nvme-ns,drive=files,nsid=2",
		"-serial", "file:"+console, "-serial", "stdio")
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	g := &guest{t: t, answers: make(chan string, 1)}
	var err error
	if g.input, err = cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go g.readAnswers(output)
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		for range g.answers {
		}
		_ = cmd.Wait() // it was killed
		if text, err := os.ReadFile(console); err == nil && t.Failed() {
			t.Logf("console:\n%s", text)
		}
	})
	g.awaitBoot()
	g.run("tar -xf /dev/nvme0n2 -C /srv --no-overwrite-dir")
	t.Cleanup(g.showLogsOnFailure)
	return g
}

// runStage runs a subtest on the same machine, and reports whether it passed.
func (g *guest) runStage(name string, stage func(*guest)) bool {
	return g.t.Run(name, func(t *testing.T) {
		inStage := *g
		inStage.t = t
		t.Cleanup(inStage.showLogsOnFailure)
		stage(&inStage)
	})
}

func (g *guest) showLogsOnFailure() {
	if !g.t.Failed() {
		return
	}
	logs, _ := g.try(`set +e
journalctl --no-pager -n 120 -u 'muster-*'
tail -n 20 /var/lib/muster/agent/keeper/log /home/alice/*.out
systemd-cgls -l
timeout 30 muster nodes
timeout 30 scontrol show job`)
	g.t.Logf("the guest's logs:\n%s", logs)
}

func (g *guest) readAnswers(output io.Reader) {
	defer close(g.answers)
	for lines := bufio.NewReader(output); ; {
		line, err := lines.ReadString('\n')
		if err != nil {
			return
		}
		g.answers <- strings.TrimSpace(line)
	}
}

func (g *guest) readAnswer() string {
	g.t.Helper()
	select {
	case line, open := <-g.answers:
		if !open {
			g.t.Fatal("QEMU has exited")
		}
		return line
	case <-time.After(guestTimeout):
		g.t.Fatalf("the guest has not answered for %v", guestTimeout)
		return ""
	}
}

func (g *guest) awaitBoot() {
	g.t.Helper()
	for !strings.HasSuffix(g.readAnswer(), "booted") {
	}
}

func (g *guest) send(script string) {
	g.t.Helper()
	if _, err := fmt.Fprintln(g.input, base64.StdEncoding.EncodeToString([]byte(script))); err != nil {
		g.t.Fatal(err)
	}
}

// try runs a script as root, with bash -e.
func (g *guest) try(script string) (output string, succeeded bool) {
	g.t.Helper()
	g.send(fmt.Sprintf("timeout --verbose --foreground %.0f bash -ec %s", scriptTimeout.Seconds(), quote(script)))
	status, encoded, _ := strings.Cut(g.readAnswer(), " ")
	decoded, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		g.t.Fatalf("the guest answered %q: %v", encoded, err)
	}
	return strings.TrimSpace(string(decoded)), status == "0"
}

// logScript shows the progress of a slow test, in UTC like the guest's logs.
func (g *guest) logScript(script string) {
	g.t.Helper()
	g.t.Logf("%s %.120q", time.Now().UTC().Format(time.TimeOnly), script)
}

func (g *guest) run(script string) string {
	g.t.Helper()
	g.logScript(script)
	output, succeeded := g.try(script)
	if !succeeded {
		g.t.Fatalf("%s\nfailed in the guest:\n%s", script, output)
	}
	return output
}

// asAlice wraps a script so that an ordinary user runs it in her home directory.
func asAlice(script string) string {
	return "cd /home/alice; runuser -u alice -- bash -ec " + quote(script)
}

func quote(script string) string { return "'" + strings.ReplaceAll(script, "'", `'\''`) + "'" }

func (g *guest) want(script, want string) {
	g.t.Helper()
	if got := g.run(script); got != want {
		g.t.Fatalf("%s\nprinted %q, want %q", script, got, want)
	}
}

// await repeats a script until it succeeds.
func (g *guest) await(script string) {
	g.t.Helper()
	g.logScript(script)
	for deadline := time.Now().Add(scriptTimeout); ; time.Sleep(time.Second) {
		output, succeeded := g.try(script)
		if succeeded {
			return
		}
		if time.Now().After(deadline) {
			g.t.Fatalf("%s\nstill fails in the guest:\n%s", script, output)
		}
	}
}

func (g *guest) reboot() {
	g.t.Helper()
	g.send("systemctl reboot")
	g.awaitBoot()
}
