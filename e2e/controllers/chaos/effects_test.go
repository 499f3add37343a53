package chaos

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/sandbox"
	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// A fault without an effect would let every run pass.
func TestTestbedFaultsHaveTheirEffect(t *testing.T) {
	readOptions(t)
	sandbox.Run(t, func(cgroup sandbox.Cgroup) {
		bed := testbed.Start(t, cgroup, testbed.Config{})
		t.Run("crash", func(t *testing.T) { checkCrash(t, bed.Host("n1")) })
		t.Run("full disk", func(t *testing.T) { checkFullDisk(t, bed.Host("n1")) })
		t.Run("slow disk", func(t *testing.T) { checkSlowDisk(t, bed, bed.Host("n1")) })
		t.Run("dropped packets", func(t *testing.T) { checkDrop(t, bed.Host("n2"), bed.Host("n3")) })
		t.Run("power fence", func(t *testing.T) { checkFence(t, bed) })
	})
}

const onDisk = "cd $MUSTER_ROOT/var/lib/muster && "

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func mustRun(t *testing.T, host *testbed.Host, line string) string {
	t.Helper()
	output, err := host.Insist(t.Context(), line)
	must(t, err)
	return output
}

func checkCrash(t *testing.T, host *testbed.Host) {
	const readBootID = "cat /proc/sys/kernel/random/boot_id"
	bootID := mustRun(t, host, readBootID)
	mustRun(t, host, onDisk+"echo synced > file && sync file . && echo unsynced >> file")
	must(t, host.Crash())
	if text := mustRun(t, host, onDisk+"cat file"); text != "synced" {
		t.Errorf("after the crash the file has %q", text)
	}
	if mustRun(t, host, readBootID) == bootID {
		t.Error("the host kept its boot id")
	}
}

func checkFullDisk(t *testing.T, host *testbed.Host) {
	const write = onDisk + "dd if=/dev/zero of=large bs=1M count=4 conv=fsync"
	must(t, host.FillDisk())
	if _, err := host.Run(t.Context(), write); err == nil || !strings.Contains(err.Error(), "No space left") {
		t.Errorf("a write to the full disk: %v", err)
	}
	must(t, host.FreeDisk())
	mustRun(t, host, write)
}

func checkSlowDisk(t *testing.T, bed *testbed.Testbed, host *testbed.Host) {
	if !bed.CanThrottle() {
		t.Skip("needs the blkio controller of cgroup v1")
	}
	must(t, host.ThrottleDisk(2))
	began := time.Now()
	mustRun(t, host, onDisk+"dd if=/dev/zero of=slow bs=4k count=8 oflag=dsync")
	if took := time.Since(began); took < 2*time.Second {
		t.Errorf("8 synchronous writes at 2 a second took %v", took)
	}
	must(t, host.ThrottleDisk(0))
}

func checkDrop(t *testing.T, from, to *testbed.Host) {
	connect := fmt.Sprintf("timeout 2 bash -c ': < /dev/tcp/%s/7802'", to.Address)
	restore, err := to.Drop("INPUT -s " + from.Address)
	must(t, err)
	if _, err := from.Run(t.Context(), connect); err == nil {
		t.Error("a connection crossed the partition")
	}
	must(t, restore())
	mustRun(t, from, connect)
}

// checkFence freezes a node under a job that does not self-fence, so that only the power fence can confirm its cleanup.
func checkFence(t *testing.T, bed *testbed.Testbed) {
	admin := bed.Host(testbed.Admin)
	job := mustRun(t, admin, "sbatch --parsable --no-requeue -w n3 --wrap 'touch started; sleep 600'")
	mustRun(t, admin, "test -e started")
	must(t, bed.Host("n3").Freeze())
	mustRun(t, admin, "scancel "+job)
	must(t, testbed.Retry(t.Context(), func() error {
		if journal := bed.Journal(); len(journal) == 0 || journal[0].Hosts[0] != "n3" {
			return fmt.Errorf("n3 was not fenced; the journal has %v", journal)
		}
		return nil
	}))
	must(t, bed.AwaitRecovery(t.Context()))
}
