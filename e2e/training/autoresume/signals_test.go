package autoresume

import (
	"os/exec"
	"testing"
)

// firstSignal is a program that names the first signal that it gets, and exits.
const firstSignal = `#!/usr/bin/env python3
import os, signal, sys, time
for sig in signal.SIGTERM, signal.SIGUSR1:
    signal.signal(sig, lambda number, _: sys.exit("got " + signal.Signals(number).name))
print("ready, unbuffered:", repr(os.environ.get("PYTHONUNBUFFERED")), flush=True)
time.sleep(999)
`

func TestAProgramGetsTheSignalThatItsJobAskedForWithOrWithoutSrun(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	s := startSite(t, 2)
	program := s.Script("program", firstSignal)
	restart := []string{"muster", "restart"}
	for _, c := range []struct {
		launcher, option string
		command          []string
		unbuffered, want string
	}{
		{"srun ", "--signal=USR1@118", restart, "'1'", "SIGUSR1"},
		{"", "--signal=USR1@118", restart, "'1'", "SIGUSR1"},
		{"", "--export=ALL,PYTHONUNBUFFERED=", restart, "''", "SIGTERM"},
		{"", "--export=ALL", []string{"scancel", "-s", "USR1"}, "'1'", "SIGUSR1"},
	} {
		id := s.submit("[ $MUSTER_ATTEMPT = 1 ] || exit 0; "+c.launcher+program+" 2>&1 | cat; echo went on", "--auto-resume", c.option)
		s.await(id, s.file("out."+id), "ready, unbuffered: "+c.unbuffered)
		s.Must(s.Dir, c.command[0], append(c.command[1:], id)...)
		s.await(id, s.file("out."+id), "got "+c.want, "went on")
	}
}
