//go:build integration

package guests

import (
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

const (
	// subnet exists only in the test's network namespace.
	subnet = "10.0.0."
	// scriptTimeout bounds a script, a boot or a wait. The longest, `muster doctor --deep`, takes a minute or two.
	scriptTimeout = 5 * time.Minute
	pollInterval  = 2 * time.Second
	// fastEmulation are kernel options. With random addresses, QEMU translates the libraries anew for every process.
	fastEmulation = "norandmaps mitigations=off init_on_alloc=0 no_timer_check tsc=reliable audit=0 cryptomgr.notests"
)

// guest is a machine under QEMU. testdata/build-image describes its shell.
type guest struct {
	t    *testing.T
	name string
	// number is the last byte of its address.
	number int
	arch   architecture
	// dir has the disks, consoles and monitors of all guests.
	dir string
	// user runs the scripts, in that user's home directory; empty for root.
	user string
}

func (g guest) address() string { return fmt.Sprint(subnet, g.number) }

func (g guest) file(extension string) string { return filepath.Join(g.dir, g.name+"."+extension) }

func (g guest) as(user string) guest {
	g.user = user
	return g
}

// create makes the guest's disk, which outlasts a loss of power, and its port on the bridge.
func (g guest) create() {
	g.t.Helper()
	shell(g.t, `qemu-img create -q -f qcow2 -F raw -b "$1/root.img" "$2"; ip tuntap add $3 mode tap; ip link set $3 master switch up`,
		buildImage(g.t, g.arch), g.file("disk"), g.name)
}

// powerOn starts QEMU, which ends with the sandbox at the latest.
func (g guest) powerOn(kernelOptions string) {
	g.t.Helper()
	machine, console := "qemu-system-x86_64 -cpu qemu64,+rdrand", "ttyS0"
	if g.arch == arm64 {
		machine, console = "qemu-system-aarch64 -machine virt -cpu cortex-a72", "ttyAMA0"
	} else {
		kernelOptions += " tsc_early_khz=" + hostTSCKilohertz(g.t)
	}
	// With one thread for both processors, QEMU 7.2's emulated disk can stop answering for good.
	shell(g.t, machine+` -accel tcg,thread=multi -smp 2 -m 2048 -nodefaults -display none -daemonize "$@"`,
		"-kernel", filepath.Join(buildImage(g.t, g.arch), "vmlinuz"),
		"-append", fmt.Sprintf("root=/dev/nvme0n1 rootwait rw quiet console=%s hostname=%s address=%s %s %s",
			console, g.name, g.address(), fastEmulation, kernelOptions),
		"-drive", "id=root,if=none,cache.no-flush=on,file="+g.file("disk"), "-device", "nvme,serial=guest,drive=root",
		"-netdev", "tap,id=net,script=no,downscript=no,ifname="+g.name,
		"-device", fmt.Sprintf("virtio-net-pci,netdev=net,romfile=,mac=02:00:00:00:00:%02x", g.number),
		"-serial", "file:"+g.file("console"), "-monitor", "unix:"+g.file("monitor")+",server,nowait")
}

// hostTSCKilohertz returns the rate of the time-stamp counter, which an emulated guest shares with this machine. A guest that measures
// it while QEMU waits for a core can be wrong by a factor of 20, and then so are all its timers. On x86, BogoMIPS is twice that rate.
func hostTSCKilohertz(t *testing.T) string {
	t.Helper()
	return shell(t, `awk '$1 == "bogomips" { printf "%d", $3 * 500; exit }' /proc/cpuinfo`)
}

// Commands of QEMU's monitor. A paused guest's clocks stand still.
const (
	powerOff = "quit"
	pause    = "stop"
	resume   = "cont"
)

func (g guest) control(command string) {
	g.t.Helper()
	g.log("QEMU: " + command)
	monitor, err := net.Dial("unix", g.file("monitor"))
	fatal.On(g.t, err)
	defer monitor.Close()
	_, err = fmt.Fprintln(monitor, command)
	fatal.On(g.t, err)
	// The monitor prompts at the start and after the command, unless QEMU has exited.
	buffer := make([]byte, 4096)
	for seen := ""; err == nil && strings.Count(seen, "(qemu)") < 2; {
		var n int
		n, err = monitor.Read(buffer)
		seen += string(buffer[:n])
	}
}

// try runs a script with bash -e, and returns its output and errors.
func (g guest) try(script string, input io.Reader) (string, error) {
	if g.user != "" {
		script = fmt.Sprintf("exec setpriv --reuid %s --regid lab --init-groups --reset-env bash -ec %s", g.user, quote("cd\n"+script))
	}
	connection, err := net.DialTimeout("tcp", g.address()+":23", 10*time.Second)
	if err != nil {
		return "", err
	}
	defer connection.Close()
	_ = connection.SetDeadline(time.Now().Add(scriptTimeout)) // A broken connection shows in the answer.
	_, _ = fmt.Fprintln(connection, base64.StdEncoding.EncodeToString([]byte(script)))
	if input != nil {
		_, _ = io.Copy(connection, input)
	}
	_ = connection.(*net.TCPConn).CloseWrite()
	answer, err := io.ReadAll(connection)
	code, output, _ := strings.Cut(string(answer), "\n")
	if err == nil && code != "0" {
		err = fmt.Errorf("exit code %q", code)
	}
	return strings.TrimSpace(output), err
}

func quote(script string) string { return "'" + strings.ReplaceAll(script, "'", `'\''`) + "'" }

// log shows the progress of a slow test, in UTC like the guests' logs.
func (g guest) log(script string) {
	g.t.Helper()
	g.t.Logf("%s %s: %.100q", time.Now().UTC().Format(time.TimeOnly), g.name, script)
}

func (g guest) run(script string) string {
	g.t.Helper()
	g.log(script)
	output, err := g.try(script, nil)
	if err != nil {
		g.t.Fatalf("%s\nfailed on %s (%v):\n%s", script, g.name, err, output)
	}
	return output
}

// want fails the test unless a script prints exactly that.
func (g guest) want(script, want string) {
	g.t.Helper()
	if got := g.run(script); got != want {
		g.t.Errorf("%s\nprinted %q on %s, want %q", script, got, g.name, want)
	}
}

// wantParts fails the test unless a script prints all of the parts.
func (g guest) wantParts(script string, parts ...string) {
	g.t.Helper()
	output := g.run(script)
	for _, part := range parts {
		if !strings.Contains(output, part) {
			g.t.Errorf("%s\ndid not print %q on %s:\n%s", script, part, g.name, output)
		}
	}
}

// await repeats a script until it succeeds, and returns its output.
func (g guest) await(script string) string {
	g.t.Helper()
	g.log(script)
	for deadline := time.Now().Add(scriptTimeout); ; time.Sleep(pollInterval) {
		output, err := g.try(script, nil)
		if err == nil {
			return output
		}
		if time.Now().After(deadline) {
			g.t.Fatalf("%s\nstill fails on %s (%v):\n%s", script, g.name, err, output)
		}
	}
}

// copyIn copies a directory of this machine.
func (g guest) copyIn(from, to string) {
	g.t.Helper()
	tar := exec.Command("tar", "-c", "--mode=a+rX", "-C", from, ".")
	archive, err := tar.StdoutPipe()
	fatal.On(g.t, err)
	fatal.On(g.t, tar.Start())
	if output, err := g.try("mkdir -p "+to+"; tar -xi -C "+to, archive); err != nil {
		g.t.Fatalf("copy %s to %s: %v: %s", from, g.name, err, output)
	}
	fatal.On(g.t, tar.Wait())
}

// setClock steps the wall clock to that of this machine plus an offset. The time is read after the shell has started, which is slow.
func (g guest) setClock(offset time.Duration) {
	g.t.Helper()
	g.log(fmt.Sprint("set the clock's offset to ", offset))
	input, writer := io.Pipe()
	time.AfterFunc(time.Second, func() {
		fmt.Fprintf(writer, "%.3f\n", float64(time.Now().Add(offset).UnixMilli())/1000)
		writer.Close()
	})
	_, err := g.try("read -r now; date -s @$now", input)
	fatal.On(g.t, err)
}
