package autoresume

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// fetcher trains on data from the service at port $1, and saves steps 100 and 200. It reports no progress.
const fetcher = `#!/bin/bash -e
fetch() { { printf 'GET / HTTP/1.0\r\n\r\n' >&0; grep -q '200 OK'; } <> /dev/tcp/127.0.0.1/$1; }
fetch $1
if [ $MUSTER_ATTEMPT = 1 ]; then
	for step in 100 200; do echo w > step-$step; muster checkpoint commit step-$step --step $step; done
fi
echo "trains from ${MUSTER_CHECKPOINT_STEP:-0}"
until [ -e done.$SLURM_JOB_ID ]; do fetch $1; sleep 0.2; done
`

func (s *site) repairSuspects() {
	s.configure(func(c *apiv1.Configuration) {
		test := []*apiv1.RepairAction{{Kind: apiv1.RepairAction_KIND_TEST}}
		c.Settings.Repairs = []*apiv1.RepairRule{{Faults: []string{"node/SUSPECT"}, AfterS: new(uint32(0)), Actions: test}}
	})
}

func (s *site) checkNoSuspectIsCharged() {
	s.t.Helper()
	s.checkDrained("")
	if report := s.Must(s.Dir, "muster", "failures"); strings.Contains(report, "SUSPECT") {
		s.t.Errorf("a sound node is charged:\n%s", report)
	}
}

func TestATypoRepairsNoNodeButABadNodeIsRepaired(t *testing.T) {
	s := startSite(t, 4)
	s.repairSuspects()
	s.configure(func(c *apiv1.Configuration) { c.Settings.ProgressAfterS = 10 })
	for range 2 {
		id := s.submit("pyhton train.py 2>/dev/null", "--auto-resume", "--checkpoint-dir=out") // With its error, it would have no suspects.
		s.await(id, s.output("squeue", "-h", "-j", id), "JobHeldRecovery")
	}
	s.checkNoSuspectIsCharged()

	s.touch("bad.n2")
	id := s.submit("srun "+s.rank, "--auto-resume")
	s.awaitStarts(id, "n2 n2 n3")
	s.await(id, s.output("muster", "failures"), "n2", "node/SUSPECT", "passed its test")
}

func TestAJobOutlastsAnOutageOfItsDataService(t *testing.T) {
	s := startSite(t, 4)
	s.repairSuspects()
	var isAway atomic.Bool
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if isAway.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer service.Close()
	_, port, _ := net.SplitHostPort(service.Listener.Addr().String())
	id := s.submit("srun "+s.Script("fetcher", fetcher)+" "+port, "--auto-resume", "--mail-type=FAIL")
	s.await(id, s.file("out."+id), "trains from 0")

	isAway.Store(true)
	for _, text := range []func() string{s.file("mail"), s.output("squeue", "-h", "-j", id), s.output("muster", "why", id)} {
		s.await(id, text, "fails at every start", "muster release "+id)
	}

	t.Log("a release ends a long pause")
	s.configure(func(c *apiv1.Configuration) { c.Settings.ProgressAfterS = 36_000 })
	s.await(id, s.output("squeue", "-h", "-j", id), "other jobs may use its nodes")
	s.configure(func(c *apiv1.Configuration) { c.Settings.ProgressAfterS = 10 })
	isAway.Store(false)
	s.Must(s.Dir, "muster", "release", id)
	s.await(id, s.file("out."+id), "trains from 200")
	s.Eventually(patience, "the job needs no person", func() bool {
		return !strings.Contains(s.output("squeue", "-h", "-j", id)(), "fails at every start")
	})
	s.finish(id)
	s.checkNoSuspectIsCharged()
	if mail := s.read("mail"); strings.Count(mail, "fails at every start") != 1 {
		t.Errorf("want one mail about the outage:\n%s", mail)
	}
}

func TestAGroupTakesItsIdleSuspectBackWhenNoOtherNodeComesFree(t *testing.T) {
	s := startSite(t, 4)
	s.configure(func(c *apiv1.Configuration) { c.Settings.KeepNodesS = 6 })
	s.awaitStart(s.submit("srun "+s.rank, "--nodelist=n4"), 0, 1)
	id := s.submit("srun -K "+s.rank, "-N2", "--group-size=1", "--auto-resume")
	for start := 1; start <= 2; start++ {
		s.awaitStart(id, 0, 1)
		s.awaitStart(id, 1, start)
		s.touch("once.n3")
	}
	s.await(id, s.output("muster", "show", "job", id), "Avoided nodes")
	if node := s.awaitStart(id, 1, 3); node != "n3" {
		t.Errorf("it runs on %s", node)
	}
}

// picker loads the newest checkpoint that it finds. It fails from step 200: always if $1 is "unloadable", and otherwise
// in an outage, which ends just as step 100 is tried.
const picker = `#!/bin/bash -e
mkdir -p $1
if [ $MUSTER_ATTEMPT = 1 ]; then
	for step in 100 200; do
		sleep 1
		printf '\x40\0\0\0\0\0\0\0%-64s\0\0\0\0' '{"w":{"dtype":"F32","shape":[1],"data_offsets":[0,4]}}' > $1/step-$step.safetensors
	done
	exit 1
fi
step=$(ls $1 | grep -o '^step-[0-9]*' | tail -1 | cut -d- -f2)
echo -n "$step " >> $1.starts
if [ $step = 100 ] && [ $1 = outage ]; then touch outage.over; fi
[ $step = 100 ] || [ -e $1.over ]
muster heartbeat --step $((step + 1))
until [ -e done.$SLURM_JOB_ID ]; do sleep 0.1; done
`

func TestTheNewestCheckpointIsGivenUpOnlyIfItFailsAfterAnOlderOneWorked(t *testing.T) {
	s := startSite(t, 4)
	script := s.Script("picker", picker)
	for cause, lastStarts := range map[string]string{"outage": "200 100 200 ", "unloadable": "200 100 200 100 "} {
		id := s.submit("srun "+script+" "+cause, "--auto-resume", "--checkpoint-dir="+cause)
		s.await(id, s.file(cause+".starts"), lastStarts)
		s.finish(id)
		if starts := s.read(cause + ".starts"); !strings.HasSuffix(starts, lastStarts) {
			t.Errorf("%s: the program loaded the steps %s", cause, starts)
		}
	}
}
