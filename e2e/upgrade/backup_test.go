package upgrade

import (
	"testing"

	"github.com/muster-hpc/muster/e2e/cluster"
)

func TestOneUpgradedControllerIsEnoughForABackup(t *testing.T) {
	s := newSite(t)
	old, current := s.addRelease(releaseAt(t, 7).Build(t)), s.addRelease(cluster.Bin(t))
	s.start(old)
	s.await(current, "muster cluster upgrade check c1 && [ $(sinfo -hN -t idle | wc -l) = 3 ]")
	s.must(old, "sbatch --hold --wrap true")
	s.must(current, "muster backup key generate >key")
	const create = "muster backup create before.mbak --key-file key"
	s.mustRefuse(current, create, "a release without backups")

	s.restart("controller", "c3", current)
	s.await(current, create)
	s.must(current, "muster backup verify before.mbak --key-file key >result && grep 'feature level 7' result && grep ' 1 jobs' result")
	s.mustRefuse(current, "muster backup create before.mbak", "muster backup key generate")
	s.mustRefuse(current, "muster backup key set --key-file key", "muster backup create --key-file")
	s.must(old, "sbatch --hold --wrap true") // the old controllers met nothing that they do not know
}
