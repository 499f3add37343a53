package upgrade

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/cluster"
	"github.com/muster-hpc/muster/e2e/upgrade/release"
)

// outage is longer than lease and fence window together, and shorter than the time for which a call is repeated.
const outage = 20 * time.Second

func TestAWideJobOutlastsAnUpgradeAnOutageAndARollback(t *testing.T) {
	if !cluster.Campaign() {
		t.Skip("needs MUSTER_CAMPAIGN=1")
	}
	const nodes = 16
	s, previous := newSite(t), release.Previous(t)
	for len(s.nodes) < nodes {
		s.nodes = append(s.nodes, fmt.Sprint("n", len(s.nodes)+1))
	}
	old, current := s.addRelease(previous.Build(t)), s.addRelease(cluster.Bin(t))
	s.prepareClients(previous)
	s.start(old)
	s.await(old, fmt.Sprintf("muster cluster upgrade check c1 && [ $(sinfo -hN -t idle | wc -l) = %d ]", nodes))
	s.write("rank", "#!/bin/bash\necho >>starts\nuntil [ -e finish ]; do sleep 1; done\n")
	job := s.must(old, fmt.Sprintf("sbatch --parsable --requeue -N%d --wrap 'srun ./rank'", nodes))
	startedOnce := fmt.Sprintf("[ $(wc -l <starts) = %d ]", nodes)
	s.await(old, startedOnce)

	// The load goes through the agent of n1, which is among those that are replaced.
	stop := s.steadyLoad(outage + 8*time.Second) // The controllers start, elect a leader and answer the waiting calls.
	versions := map[string]string{"c1": current, "c2": current, "c3": old}
	for _, name := range []string{"c1", "c2"} {
		s.restart("controller", name, current)
		s.await(current, "for c in c1 c2 c3; do muster cluster upgrade check $c || exit; done")
	}
	for _, name := range s.nodes[:nodes/2] {
		s.restart("agent", name, current)
	}
	s.await(current, fmt.Sprintf("[ $(sinfo -hN -o %%v | grep -cx %s) = %d ]", current, nodes/2))
	s.must(current, "kill -9 $(cat c?/pid) && rm c?/pid")
	time.Sleep(outage)
	for name, version := range versions {
		s.restart("controller", name, version)
	}
	s.await(current, "for c in c1 c2 c3; do muster cluster upgrade check $c || exit; done")

	upgrade := pageCommand(t, "muster cluster upgrade run") + " --batch 4"
	rollback := strings.Replace(pageCommand(t, "muster cluster upgrade rollback"), "835eafe2", old, 1) + " --batch 4"
	for _, command := range []string{upgrade, rollback, upgrade, pageCommand(t, "muster cluster upgrade finalize\n")} {
		s.must(current, command)
	}
	stop()

	s.write("hello", "#!/bin/sh\nsrun echo hello\n")
	s.must(old, "./submit key hello | grep -x hello")
	s.write("client.py", pythonClient)
	s.must(old, `muster token create python --user "$(id -un)" --json >credentials.json && PYTHONPATH=source/rpc/python python3 client.py | grep -x hello`)
	s.must(old, "sbatch --wait -o out hello && grep -x hello out && salloc -N2 srun true && sinfo && muster show job "+job)
	s.write("finish", "")
	s.await(old, "sacct -nX -j "+job+" -o state | grep COMPLETED")
	s.must(old, startedOnce+" && scontrol show job "+job+" | grep Restarts=0 && [ -z \"$(sinfo -hR)\" ]")
}

const pythonClient = `import os
from muster_client import Client
cluster = Client.from_credentials("credentials.json")
job = cluster.submit("python", open("hello").read(), env={"PATH": os.environ["PATH"]}, work_dir=os.getcwd())
assert cluster.wait(job).succeeded
print("".join(cluster.logs(job)), end="")
`

// prepareClients unpacks the sources of a release, which have its Python client, and builds its example "submit".
func (s *site) prepareClients(r release.Release) {
	checkout, err := filepath.Abs("../..")
	must(s.t, err)
	s.must("", fmt.Sprintf("mkdir source && git -C %q archive %s | tar -xC source && go -C source build -o ../submit ./examples/submit", checkout, r.Commit))
}
