package history

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Together the first array's outputs exceed what one job can hold, so each element of the second takes its own when it starts.
func TestAnElementGetsItsInputHoweverLongItWaits(t *testing.T) {
	s := newSite(t)
	s.configure(&apiv1.Settings{FinishedJobRetentionS: 1})
	s.check(os.WriteFile(filepath.Join(s.Dir, "large.json"), []byte(`{"padding":"`+strings.Repeat("x", 1_000_000)+`"}`), 0o644))
	first := s.sbatch("--array=1-18", "--wrap", `
		if [ $SLURM_ARRAY_TASK_ID = 18 ]; then until [ -e submitted ]; do sleep 0.1; done; exit; fi
		muster output set --json large.json && muster output set model=m$SLURM_ARRAY_TASK_ID`)
	s.Eventually(patience, "all elements but the last have ended", func() bool { return s.finishedInState() == 17 })
	second := s.sbatch("--hold", "--array=1-2", "-d", "aftercorr:"+first, "-o", "model-%a", "--wrap", "echo $MUSTER_OUTPUT_MODEL")
	s.Script("submitted", "")
	s.Eventually(patience, "the elements that no job awaits have left the state", func() bool { return s.finishedInState() <= 2 })

	s.Must(s.Dir, "scontrol", "release", second)
	s.Eventually(patience, "the second array has ended", func() bool { return s.Must(s.Dir, "squeue", "-h") == "" })
	s.expect(s.read("model-1")+" "+s.read("model-2"), "m1 m2")
	s.awaitArchived()
}
