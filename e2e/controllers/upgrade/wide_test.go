package upgrade

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/upgrade/release"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/fsm/level"
)

// outage is longer than lease and fence window together.
const outage = 20 * time.Second

func TestHeavyAWideTrainingOutlastsAnUpgradeAnOutageAndARollback(t *testing.T) {
	const nodes = 16
	s, previous := newSite(t), release.Previous(t)
	for len(s.nodes) < nodes {
		s.nodes = append(s.nodes, fmt.Sprint("n", len(s.nodes)+1))
	}
	old, current := s.addRelease(previous.Build(t)), s.addRelease(cluster.Bin(t))
	s.prepareClients(previous)
	s.start(old)
	s.await(old, fmt.Sprintf("muster cluster upgrade check c1 && [ $(sinfo -hN -t idle | wc -l) = %d ]", nodes))
	wide := s.submitTraining(old, "wide", fmt.Sprint("--checkpoint-dir=wide -N", nodes))
	// This one declares no directory. It fails during the upgrade, so that old agents have to adopt new supervisors.
	small := s.submitTraining(old, "small", "-N2 -w n2,n3")
	t.Cleanup(func() { s.await(old, "scancel -t RUNNING; ! squeue -h -n wide,small -t RUNNING,COMPLETING | grep .") })
	small.awaitSave()

	// The load goes through the agent of n1, which is among those that are replaced.
	stop := s.steadyLoad(outage + 8*time.Second) // The controllers start, elect a leader and answer the waiting calls.
	s.interruptUpgrade(old, current)
	small.crash()
	upgrade := pageCommand(t, "muster cluster upgrade run") + " --batch 4"
	rollback := rollbackCommand(t, previous, old) + " --batch 4"
	for _, stage := range []struct{ command, version string }{{upgrade, current}, {rollback, old}, {upgrade, current}} {
		s.must(current, stage.command)
		s.expectVersion(old, stage.version)
		wide.awaitSave()
		wide.expectRestarts(0)
	}
	s.must(current, pageCommand(t, "muster cluster upgrade finalize\n"))
	s.must(old, fmt.Sprintf("muster cluster level | grep '^level %d;'", level.Max))
	s.must(current, "muster policy show "+wide.job+" | grep 'Limits .*standstill=9m'")
	stop()
	s.useClients(old)
	wide.expectRestarts(0)

	t.Log("the new level watches the old jobs, and leaves them alone")
	for _, tr := range []training{wide, small} {
		tr.awaitSave()
		saved := s.must(old, "echo "+tr.newestSave())
		s.await(current, "muster checkpoint list "+tr.job+" | grep ' complete.*"+saved+"'")
	}
	wide.expectRestarts(0)
	small.expectRestarts(1)

	t.Log("they recover from a failure, also beside a torn save")
	const torn = "wide/step-00999999.safetensors"
	s.must(old, "head -c 1000 "+wide.newestSave()+" >"+torn)
	wide.crash()
	s.must(current, "[ ! -e "+torn+" ] && muster checkpoint list "+wide.job+" | grep '999999 .*set aside'")
	small.crash()
	wide.expectRestarts(1)
	small.expectRestarts(2)
	s.must(old, `[ -z "$(sinfo -hR)" ] && muster show job `+wide.job+" && muster postmortem "+wide.job)
}

// interruptUpgrade upgrades two controllers and half of the agents, and then kills all controllers for a while.
func (s *site) interruptUpgrade(old, current string) {
	const areAllHealthy = "for c in c1 c2 c3; do muster cluster upgrade check $c || exit; done"
	for _, name := range []string{"c1", "c2"} {
		s.restart("controller", name, current)
		s.await(current, areAllHealthy)
	}
	upgraded := s.nodes[:len(s.nodes)/2]
	for _, name := range upgraded {
		s.restart("agent", name, current)
	}
	s.await(current, fmt.Sprintf("[ $(sinfo -hN -o %%v | grep -cx %s) = %d ]", current, len(upgraded)))
	s.must(current, "kill -9 $(cat c?/pid) && rm c?/pid")
	time.Sleep(outage)
	for name, version := range map[string]string{"c1": current, "c2": current, "c3": old} {
		s.restart("controller", name, version)
	}
	s.await(current, areAllHealthy)
}

// useClients runs jobs through a release's commands, and through the clients of prepareClients.
func (s *site) useClients(old string) {
	s.write("hello", "#!/bin/sh\nsrun echo hello\n")
	s.must(old, "./submit key hello | grep -x hello")
	s.write("client.py", pythonClient)
	s.must(old, `muster token create python --user "$(id -un)" --json >credentials.json && PYTHONPATH=source/rpc/python python3 client.py | grep -x hello`)
	s.must(old, "sbatch --wait -J hello -o out hello && grep -x hello out && salloc -N2 srun true")
	s.await(old, "sacct -nX --name hello -o state | grep COMPLETED")
	s.must(old, "squeue -h -n wide | grep wide && scontrol show node n1 && sacctmgr -n show qos && muster cluster status")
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
	checkout, err := filepath.Abs("../../..")
	must(s.t, err)
	s.must("", fmt.Sprintf("mkdir source && git -C %q archive %s | tar -xC source && go -C source build -o ../submit ./examples/submit", checkout, r.Commit))
}
