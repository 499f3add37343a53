package confine

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/proto/notation"
)

func TestACoreThatCountsAsOneCPUHasAllItsThreads(t *testing.T) {
	for want, siblings := range map[string][]string{"1,3": {"0,2", "1,3", "0,2", "1,3"}, "2-3": {"0-1", "0-1", "2-3", "2-3"}} {
		root := t.TempDir()
		for cpu, list := range siblings {
			dir := filepath.Join(root, fmt.Sprint("cpu", cpu), "topology")
			if err := os.MkdirAll(dir, 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, "thread_siblings_list"), []byte(list+"\n"), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		cores, err := groupByCore(root, []int{0, 1, 2, 3})
		if got := CPUNumbers(cores).OnMachine(notation.MaskOf(1)); err != nil || len(cores) != 2 || got.String() != want {
			t.Errorf("with the siblings %v, the second of %d cores is %v, want %s: %v", siblings, len(cores), got, want, err)
		}
		if _, err := groupByCore(root, []int{4}); err == nil {
			t.Error("a CPU whose core cannot be read is counted")
		}
	}
}
