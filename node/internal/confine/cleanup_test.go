package confine

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/run/private"
)

func TestPrivateDirectoriesLastAsLongAsTheirAttempt(t *testing.T) {
	node := Node{Private: &private.Store{Disk: filepath.Join(t.TempDir(), "disk"), Memory: filepath.Join(t.TempDir(), "memory")}}
	tmpOf := func(job uint32) string {
		plan := new(supervisorv1.StepPlan)
		order := &nodev1.DesiredAttempt{Job: &apiv1.Job{Id: job}, Fence: &apiv1.Fence{Attempt: 1}}
		if err := node.AddToPlan(plan, Step{Order: order}); err != nil {
			t.Fatal(err)
		}
		return plan.GetPrivateTmp()
	}
	exists := func(path string) bool {
		_, err := os.Stat(path)
		return err == nil
	}
	live, stale := tmpOf(1), tmpOf(2)
	node.RemoveStale(t.Context(), []Attempt{{1, 1}}, slog.New(slog.DiscardHandler))
	if !exists(live) || exists(stale) {
		t.Errorf("live directory exists: %t, stale directory exists: %t", exists(live), exists(stale))
	}
	if _, err := node.Destroy(t.Context(), Attempt{1, 1}); err != nil || exists(live) {
		t.Errorf("after Destroy the directory exists: %t, error %v", exists(live), err)
	}
}
