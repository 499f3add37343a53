package autoresume

import (
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// steps prints a training's lines on the last node, and then runs its arguments.
const steps = `#!/bin/sh
for i in 1 2 3 4 5 6; do
	[ $((SLURM_NODEID + 1)) != "$SLURM_NNODES" ] || echo "step: $i  loss: 2.5"
	sleep 1
done
eval "$@"
`

func TestHangsAreEndedAndQuietJobsAreNot(t *testing.T) {
	s := startSite(t, 8)
	s.configure(func(c *apiv1.Configuration) { c.Settings.HangStillS = 30 })
	train := s.Script("steps", steps)
	submit := func(script string, options ...string) string {
		return s.submit(script, append(options, "--auto-resume", "--on-failure=hang:hold")...)
	}
	show := func(id string) func() string { return s.output("muster", "show", "job", id) }
	const server = "while sleep 2; do echo 'GET /metrics 200'; done & "

	hung := submit("srun -o log.%t "+train+" sleep 9999", "-N2")
	timed := submit(server+train+" sleep 9999", "--hang-timeout=0:30")
	hungRestart := submit("[ $MUSTER_ATTEMPT = 1 ] && exec " + train + " exit 1; echo loading; sleep 9999")
	sound := map[string]string{
		"it still works":         submit(train + " 'while sleep 1; do head -c 8000000 /dev/zero > export; done'"),
		"finished; step":         submit(train + "; sleep 9999"),
		"no progress recognised": submit("sleep 9999"),
	}

	s.await(hung, show(hung), "quiet; step", "loss 2.5", "no sign of progress for")
	s.Must(s.Dir, "srun", "--jobid", hung, "--overlap", "true")
	s.await(hung, s.file("out."+hung), "muster postmortem "+hung)
	s.await(hung, show(hung), "held after hangs", "no node has shown any work")
	s.await(timed, show(timed), "held after hangs")
	s.await(hungRestart, show(hungRestart), "after a restart", "held after hangs")
	for words, id := range sound {
		s.await(id, show(id), words)
		if state := s.output("squeue", "-h", "-j", id, "-o", "%T")(); !strings.Contains(state, "RUNNING") {
			t.Errorf("a sound job was ended:\n%s", show(id)())
		}
	}
}
