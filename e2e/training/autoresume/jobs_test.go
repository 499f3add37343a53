package autoresume

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestACrashThatACheckExplainsIsHardware(t *testing.T) {
	s := startSite(t, 5)
	id := s.submit("srun -K "+s.rank, "-N3", "--requeue")
	s.awaitStarts(id, "n2", "n3", "n4")

	t.Log("the link of n4 dies, and its peer on n3 crashes first")
	s.touch("link-down.n4", "once.n3")
	s.awaitStarts(id, "n2 n2", "n3 n3", "n4 n5")
	s.await(id, s.output("muster", "postmortem", id), "attempt 1 of 2: hardware", "node n4: fabric: port 1 is down", "task 1 on node n3 exited",
		"has not blamed the node before")
	s.checkDrained("n4")

	t.Log("a crash that nothing explains fails the job, as in Slurm")
	s.touch("once.n3")
	s.await(id, s.output("sacct", "-XnP", "-oState", "-j", id), "FAILED")
	s.checkDrained("n4")
}

func TestANodeThatKeepsFailingFirstIsReplaced(t *testing.T) {
	s := startSite(t, 4)
	for _, option := range []string{"--auto-resume", "--on-failure=user-code:in-place"} {
		id := s.submit("srun -K "+s.rank, "-N2", option)
		s.awaitStarts(id, "n2", "n3")
		s.touch("bad.n3")
		s.await(id, s.output("squeue", "-h", "-j", id, "-o", "%T %N"), "RUNNING n[2,4]")
		s.await(id, s.output("muster", "postmortem", id), "restart 1 of 3 without progress", "node n3 has failed first twice")
		s.await(id, s.output("muster", "show", "job", id), "Avoided nodes")
		s.finish(id)
		s.remove("bad.n3")
	}
	s.checkDrained("")
}

func TestWhyNamesTheNodesThatAJobAvoids(t *testing.T) {
	s := startSite(t, 3)
	s.WaitState(cluster.Slack(30*time.Second), s.Must(s.Dir, "sbatch", "--parsable", "--exclusive", "-N2", "-w", "n[1-2]", "--wrap", "sleep 600"), "RUNNING")
	s.touch("bad.n3")
	id := s.Must(s.Dir, "sbatch", "--parsable", "--exclusive", "--auto-resume", "--wrap", "srun -K "+s.rank)
	s.await(id, s.output("muster", "why", id), "n3: avoided", "the nodes that it avoids after failures there")
}

// loader saves two checkpoints, and then cannot load those that have a file "poison".
const loader = `#!/bin/sh
echo "from ${MUSTER_CHECKPOINT_STEP:-0}"
if [ $MUSTER_ATTEMPT = 1 ]; then
	for step in 100 200; do
		mkdir -p ck$SLURM_JOB_ID/$step && echo w > ck$SLURM_JOB_ID/$step/weights
		case " $* " in *" $step "*) touch ck$SLURM_JOB_ID/$step/poison; esac
		muster checkpoint commit ck$SLURM_JOB_ID/$step --step $step
	done
	exit 1
fi
[ ! -e $MUSTER_CHECKPOINT_PATH/poison ] || [ -e fixed ]
`

func TestAJobGoesBackOneCheckpointIfTheNewestCrashesItsLoader(t *testing.T) {
	s := startSite(t, 4)
	script := s.Script("loader", loader)
	id := s.submit("srun "+script+" 200", "--auto-resume")
	s.await(id, s.output("sacct", "-XnP", "-oState", "-j", id), "COMPLETED")
	if output := s.read("out." + id); !strings.HasSuffix(output, "from 100\n") {
		t.Errorf("the job wrote:\n%s", output)
	}
	s.await(id, s.output("muster", "postmortem", id), "so it goes back to step 100")
	s.await(id, s.output("muster", "checkpoint", "list", id), "skipped")
	if shown := s.Must(s.Dir, "muster", "show", "job", id); strings.Contains(shown, "Avoided nodes") {
		t.Errorf("a node is still blamed for the checkpoint:\n%s", shown)
	}
	if _, err := os.Stat(filepath.Join(s.Dir, "ck"+id, "200", "weights")); err != nil {
		t.Errorf("the skipped checkpoint is gone: %v", err)
	}

	t.Log("a bug that fails on every node and checkpoint is held, says so everywhere, and drains no node")
	id = s.submit("srun "+script+" 100 200", "--auto-resume", "--stalled-tries=3", "--mail-type=FAIL")
	reason := []string{"without progress, also on other nodes, also from an older checkpoint", "muster release " + id}
	s.await(id, s.output("squeue", "-h", "-j", id), append(reason, "JobHeldRecovery")...)
	s.await(id, s.output("muster", "why", id), reason...)
	s.await(id, s.output("muster", "postmortem", id), reason...)
	s.await(id, s.file("mail"), append(reason, "held after")...)
	if restarts := strings.Count(s.read("out."+id), "\nfrom ") - 1; restarts > 6 {
		t.Errorf("it was held only after %d restarts", restarts)
	}
	s.checkDrained("")
	if shown := s.Must(s.Dir, "muster", "nodes", "show", "n2"); strings.Count(shown, "failed first") > 1 {
		t.Errorf("the held job still blames a node:\n%s", shown)
	}

	t.Log("after its release it resumes from the newest checkpoint")
	s.touch("fixed")
	s.Must(s.Dir, "muster", "release", id)
	s.await(id, s.output("sacct", "-XnP", "-oState", "-j", id), "COMPLETED")
	if output := s.read("out." + id); !strings.HasSuffix(output, "from 200\n") {
		t.Errorf("the job wrote:\n%s", output)
	}
}

func TestAJobRestartsAfterFiveOfSixteenNodesDieTogether(t *testing.T) {
	s := startSite(t, 16)
	id := s.submit("srun "+s.rank, "-N8", "--requeue")
	s.awaitStarts(id, "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9")
	s.AwaitWitnesses()
	s.KillTogether("n4", "n5", "n6", "n7", "n8")
	s.await(id, s.file("logs/c1.log"), "above the limit of 4") // The alarm may have cleared by the time of the last kill.
	s.Eventually(2*patience, "the job has restarted", func() bool { return len(s.startsOf(id, 6)) == 2 })
	s.await(id, s.output("muster", "postmortem", id), "attempt 1 of 2: hardware", "n[4-8]")
	s.finish(id)
}

func TestAutoResumeComesFromThePartitionOrFromSrun(t *testing.T) {
	s := startSite(t, 2)
	const failsOnce = `sh -c '[ $MUSTER_ATTEMPT = 2 ]'`
	awaitState := func(id, state string) { s.await(id, s.output("sacct", "-XnP", "-oState", "-j", id), state) }
	awaitState(s.submit("srun --auto-resume=1 "+failsOnce), "COMPLETED")

	id := s.submit("option=--auto-resume; srun $option " + failsOnce)
	awaitState(id, "FAILED")
	s.await(id, s.file("out."+id), "give --auto-resume to sbatch")

	s.configure(func(c *apiv1.Configuration) { c.Partitions[0].AutoResume = true })
	awaitState(s.submit(failsOnce), "COMPLETED")
	awaitState(s.submit(failsOnce, "--auto-resume=0"), "FAILED")
	awaitState(s.submit(failsOnce, "--no-requeue"), "FAILED")
}

func TestAJobThatWaitsForProofOfADeathSaysSo(t *testing.T) {
	s := startSite(t, 4)
	s.configure(func(c *apiv1.Configuration) { c.Settings.NodeFailNeedsProof = true })
	id := s.submit("srun "+s.rank, "-N2", "--mail-type=FAIL")
	s.awaitStarts(id, "n2", "n3")
	s.Dev("kill", "n3")
	for _, text := range []func() string{
		s.file("mail"), s.output("squeue", "-h", "-j", id), s.output("muster", "why", id), s.output("muster", "postmortem", id),
	} {
		s.await(id, text, "waits for proof that its tasks on n3 have ended", "muster nodes fenced n3")
	}
	s.Must(s.Dir, "muster", "nodes", "fenced", "n3", "--reason", "powered off")
	s.awaitStarts(id, "n2 n2", "n3 n4")
	s.await(id, s.output("squeue", "-h", "-j", id, "-o", "%R"), "n[2,4]")
}

func TestAJobWhoseOnlyNodeIsLostSaysThatItNeedsAPerson(t *testing.T) {
	s := startSite(t, 3)
	s.configure(func(c *apiv1.Configuration) { c.Settings.LostAfterMs, c.Settings.NodeFailNeedsProof = 6000, true })
	id := s.submit("srun "+s.rank, "--mail-type=FAIL")
	s.awaitStarts(id, "n2")
	s.Dev("kill", "n2")
	for _, text := range []func() string{s.file("mail"), s.output("squeue", "-h", "-j", id), s.output("muster", "postmortem", id)} {
		s.await(id, text, "muster nodes fenced n2")
	}
	s.Dev("start", "n2")
	s.awaitStart(id, 0, 2)
	s.finish(id)
}

func TestAPostmortemNamesBothOfTwoDeadNodes(t *testing.T) {
	for _, option := range []string{"--requeue", "--no-requeue"} {
		t.Run(option, func(t *testing.T) {
			s := startSite(t, 10)
			id := s.submit("srun "+s.rank, "-N4", option)
			s.awaitStarts(id, "n2", "n3", "n4", "n5")
			s.Dev("kill", "n3")
			s.Dev("kill", "n4")
			// The words depend on which node is noticed first, and on whether the other is marked silent before it is fenced.
			asOneKind := strings.NewReplacer("did not respond", "is dead", "stopped responding", "is dead", "went down", "is dead")
			s.await(id, func() string { return asOneKind.Replace(s.output("muster", "postmortem", id)()) }, "n3 is dead", "n4 is dead")
		})
	}
}
