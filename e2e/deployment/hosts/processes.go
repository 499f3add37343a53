package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/ops/host/hostlayout"
	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/rpc/client"
)

// killTimeout is far above the time that a killed process takes to exit.
const killTimeout = time.Minute

// killProcessesOf kills the processes of a loopback host until none is left; a watchdog may start one meanwhile.
func killProcessesOf(t testing.TB, root string) {
	t.Helper()
	for deadline := time.Now().Add(killTimeout); ; time.Sleep(20 * time.Millisecond) {
		pids := findProcessesOf(t, root)
		if len(pids) == 0 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the processes %v of %s survive SIGKILL", pids, root)
		}
		// All are stopped first, so that none reports the death of another.
		for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
			for _, pid := range pids {
				_ = syscall.Kill(pid, signal) // it may have exited
			}
		}
		for _, pid := range pids {
			for procstat.IsAlive(pid) && time.Now().Before(deadline) {
				time.Sleep(time.Millisecond)
			}
		}
	}
}

// findProcessesOf returns the processes that belong to a host, with their descendants.
func findProcessesOf(t testing.TB, root string) []int {
	t.Helper()
	all, err := procstat.All()
	must(t, err)
	var pids []int
	for _, process := range all {
		if !process.Exited() && process.PID != os.Getpid() && belongsTo(process, root) {
			pids = append(pids, process.PID)
		}
	}
	for i := 0; i < len(pids); i++ {
		for _, process := range all {
			if process.Parent == pids[i] && !process.Exited() && !slices.Contains(pids, process.PID) {
				pids = append(pids, process.PID)
			}
		}
	}
	return pids
}

func belongsTo(process procstat.Stat, root string) bool {
	dir := fmt.Sprintf("/proc/%d", process.PID)
	data, _ := os.ReadFile(filepath.Join(dir, "environ")) // empty for a process of another user
	environment := "\x00" + string(data)
	if strings.Contains(environment, "\x00SLURM_JOB_ID=") { // its MUSTER_ROOT is that of the host that submitted the job
		return strings.Contains(environment, "\x00"+client.SocketVariable+"="+root+"/")
	}
	if strings.Contains(environment, "\x00"+hostlayout.RootVariable+"="+root+"\x00") {
		return true
	}
	// Supervisors and the lease keeper get no environment, but keep files of the host open.
	if !strings.HasPrefix(process.Name, "muster") {
		return false
	}
	files, _ := filepath.Glob(filepath.Join(dir, "fd", "*"))
	return slices.ContainsFunc(files, func(file string) bool {
		target, _ := os.Readlink(file)
		return strings.HasPrefix(target, root+"/")
	})
}
