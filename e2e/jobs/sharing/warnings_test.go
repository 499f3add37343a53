package sharing

import (
	"regexp"
	"testing"
)

// warns checks that a command succeeds, and what it writes to standard error.
func (s *site) warns(line, pattern string) {
	s.t.Helper()
	got := s.try(line)
	if got.Code != 0 || !regexp.MustCompile(pattern).MatchString(got.Stderr) {
		s.t.Errorf("%s: %+v; want %q on standard error", line, got, pattern)
	}
	s.t.Logf("%s\n%s", line, got.Stderr)
}

func TestPeopleAreWarnedBeforeAJobIsStranded(t *testing.T) {
	s := newSite(t)
	const silent = "^$"
	s.run("sacctmgr -i add account lab; sacctmgr -i add user " + s.user + " account=lab; echo 'settings: {enforce_accounts: true}' | muster apply -f -")
	s.run("scontrol create reservation ReservationName=r Start=now Duration=600 Users=ME Nodes=n[1-3]")
	job := s.submit("--auto-resume -A lab --reservation=r -N2 -t 300")
	s.WaitState(patience, job, "RUNNING")
	stranded := "job " + job + ` \(running, MAY NOT RESTART after a failure\): .*`

	s.warns("muster nodes drain n3 --reason test", silent)
	s.warns("scontrol update NodeName=n1 State=DRAIN Reason=test", stranded+"drained")
	s.refuses("muster restart --now "+job, "would not start again")
	s.warns("muster nodes resume n1", silent)
	s.warns("muster nodes drain n2 --reason test", stranded+"drained")
	s.run("muster nodes resume n2 n3")
	s.warns("sacctmgr -i modify account lab set GrpTRES=node=1", stranded+"account lab")
	s.warns("sacctmgr -i modify account lab set GrpTRES=node=2", silent)
	s.warns("scontrol update PartitionName=main State=DOWN", stranded+"down")
	s.run("scontrol update PartitionName=main State=UP")
	s.prints("echo 'partitions: [{name: main, nodes: n1, default: true}]' | muster apply --dry-run -f -", stranded)
	s.prints("echo 'reservations: []' | muster apply --dry-run --prune -f -", stranded+"reservation r")

	s.prints("muster why "+job, "could start again")
	s.warns("muster restart --now "+job, silent)
	s.await("scontrol show job "+job, "(?s)RUNNING.*Restarts=1")

	s.warns("scontrol delete reservation r", stranded+"reservation r")
	s.prints("muster why "+job, "would not start again: reservation r.*\nRemedy: ")
	s.refuses("muster restart --now "+job, "--force")
	s.refuses("muster drill --yes "+job, "--force")
	s.prints("scontrol show job "+job, "(?s)RUNNING.*Restarts=1")
	s.warns("muster restart --now --force "+job, "will not start again")
	s.WaitState(patience, job, "PENDING")
	s.cancel(job)

	s.run("scontrol create reservation ReservationName=fans Start=now+1hour Duration=60 Nodes=ALL Flags=MAINT")
	s.warns("sbatch -A lab -t 120 --wrap true", `^sbatch: warning: .*maintenance fans \(.*--time-min.*--auto-resume with --checkpoint-dir\n$`)
	s.warns("sbatch -A lab -t 30 --wrap true", silent)
}
