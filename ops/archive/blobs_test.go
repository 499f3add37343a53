package archive

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const day = 24 * time.Hour

// endJobWith returns a cancelled job that has an environment.
func (g *group) endJobWith(environment string) uint32 {
	user := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Name: "alice"}
	sum := sha256.Sum256([]byte(environment))
	blob := &logv1.BlobContent{Sha256: hex.EncodeToString(sum[:]), Data: []byte(environment)}
	spec := &apiv1.JobSpec{Kind: apiv1.JobKind_JOB_KIND_RUN, WorkDir: "/", Args: []string{"true"}, EnvironmentBlob: blob.Sha256}
	submit := &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{blob}}
	id := g.apply(&logv1.Command{Principal: user, Op: &logv1.Command_SubmitJobs{SubmitJobs: submit}}).Submitted[0].JobId
	g.apply(&logv1.Command{Principal: user, Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{id}}}})
	return id
}

// archiveOnTwo leaves c to fetch the batch.
func (g *group) archiveOnTwo(ids ...uint32) {
	g.apply(&logv1.Command{Op: &logv1.Command_OpenBatch{OpenBatch: &logv1.OpenBatch{JobIds: ids}}})
	g.step("a", "b")
	g.apply(&logv1.Command{Op: &logv1.Command_ReleaseBatch{ReleaseBatch: &logv1.ReleaseBatch{Batch: g.openBatch().Batch}}})
	g.step("c")
}

// expectOnDiskAfter lets time pass, and searches the files of every store.
func (g *group) expectOnDiskAfter(wait time.Duration, want map[string]bool) {
	g.t.Helper()
	g.applyAfter(wait, &logv1.Command{Op: &logv1.Command_Tick{Tick: &logv1.Tick{}}})
	for id, f := range g.followers {
		f.lastExpiry = time.Time{}
		g.step(id)
		paths, err := filepath.Glob(filepath.Join(f.dataDir, "history", "*"))
		g.check(err)
		var files []byte
		for _, path := range paths {
			data, err := os.ReadFile(path)
			g.check(err)
			files = append(files, data...)
		}
		for text, isWanted := range want {
			if bytes.Contains(files, []byte(text)) != isWanted {
				g.t.Errorf("at %v, the files of %s have %q: %v", g.view.StateTime(), id, text, !isWanted)
			}
		}
	}
}

func TestAnEnvironmentLeavesEveryDisk30DaysAfterItsLastJob(t *testing.T) {
	g := newGroup(t)
	g.archiveOnTwo(g.endJobWith("ONCE=secret"), g.endJobWith("TWICE=secret"))
	g.expectOnDiskAfter(29*day, map[string]bool{"ONCE=": true, "TWICE=": true})
	g.archiveOnTwo(g.endJobWith("TWICE=secret"))
	g.expectOnDiskAfter(2*day, map[string]bool{"ONCE=": false, "TWICE=": true})
	g.expectOnDiskAfter(29*day, map[string]bool{"TWICE=": false})
	g.expectJobs("c", 1, 2, 3)
}

func TestEnvironmentsOfJobsThatEndedBeforeTheRaiseKeepTheHistorysRetention(t *testing.T) {
	g := newGroupAt(t, level.BoundedSecrets-1)
	g.archiveOnTwo(g.endJobWith("ARCHIVED=secret"))
	g.expectOnDiskAfter(40*day, map[string]bool{"ARCHIVED=": true})
	ended := g.endJobWith("ENDED=secret")
	member := &apiv1.Member{Id: "a", Name: "a", RaftAddress: "a:1", ApiAddress: "a:2", SupportedLevel: level.BoundedSecrets}
	g.apply(&logv1.Command{Op: &logv1.Command_AnnounceMember{AnnounceMember: &logv1.AnnounceMember{Member: member}}})
	g.apply(&logv1.Command{Op: &logv1.Command_RaiseLevel{RaiseLevel: &logv1.RaiseLevel{Level: level.BoundedSecrets}}})
	g.archiveOnTwo(ended, g.endJobWith("ARCHIVED=secret"), g.endJobWith("LATER=secret"))
	g.expectOnDiskAfter(31*day, map[string]bool{"ARCHIVED=": true, "ENDED=": true, "LATER=": false})
	g.expectOnDiskAfter(700*day, map[string]bool{"ARCHIVED=": false, "ENDED=": false})
}
