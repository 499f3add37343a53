package qualify

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/host/doctor"
)

func TestAnIdleNodeMustShowNoWork(t *testing.T) {
	for _, c := range []struct {
		// words is what the port's counter gains, and reading what the GPU's has apart from its UUID.
		words, reading, message string
		want                    doctor.Status
	}{
		{"1000", `, "memoryUtilizationPercent": 1`, "RDMA ports show no work; an idle GPU", doctor.Passed},
		{"5000000", `, "memoryUtilizationPercent": 0`, "mlx5_4 carries data", doctor.Warning},
		{"1000", `, "memoryUtilizationPercent": 2`, "active for 2 %", doctor.Warning},
		{"1000", "", "does not report", doctor.Warning},
	} {
		root := t.TempDir()
		counter := filepath.Join(root, "mlx5_4/ports/1/counters/port_rcv_data")
		if os.MkdirAll(filepath.Dir(counter), 0o755) != nil || os.WriteFile(counter, []byte("0\n"), 0o644) != nil {
			t.Fatal("cannot make the counter")
		}
		standIns := `sleep() { echo ` + c.words + ` >` + counter + `; }; own() { echo '{"gpus": [{"uuid": "a"` + c.reading + `}]}'; }; `
		output, err := exec.Command("/bin/sh", "-ec", standIns+idleScript, "sh", root, "a").Output()
		if got := (stepResult{output: string(output)}).judgeIdleness("a"); got.Status != c.want || !strings.Contains(got.Message, c.message) {
			t.Errorf("%+v (%v), want %q", got, err, c.message)
		}
	}
}
