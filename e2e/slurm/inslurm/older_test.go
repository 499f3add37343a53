//go:build integration

package inslurm

import (
	"slices"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/controllers/upgrade/release"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/fsm/level"
)

func TestHeavyARunOfAReleaseBelowTheLowestLevelContinues(t *testing.T) {
	t.Parallel()
	// A first build downloads modules, which it could not do in the test's own network.
	releases := release.List(t)
	old := releases[slices.IndexFunc(releases, func(r release.Release) bool { return r.Level == level.Min-1 })].Build(t)
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 3, Accounting: true})
	s.inRepository("mkdir -p $PREFIX/bin && cp " + old + "/muster " + old + "/muster-* $PREFIX/bin")
	s.write("save.sbatch", saver)
	const submit = `sbatch --parsable -N3 --exclusive --time=30 --no-kill \
		--wrap 'muster start save.sbatch & until rm stop 2>/dev/null; do sleep 0.1; done; kill $!; wait $!; echo exit $?'`
	first := s.run(submit)
	s.awaitOutput(first, "version 1 from step 0")
	s.run("touch stop")
	s.awaitOutput(first, "^exit 75$")
	s.await("squeue -h | wc -l", "^0$")

	s.inRepository("rm $PREFIX/bin/*")
	s.copyPrograms()
	s.expect(s.run("muster attach save.muster sacct -nXP -j 5001001 -o jobid"), "^5001001$")
	s.awaitOutput(s.run(submit), "(?s)feature level was raised.*job 5001001 again.*version 1 from step 100")
}
