package disaster

import "testing"

func TestALeaseKeeperFollowsARestoreToANewAddress(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	job := s.submit("c1", "long", "", until("finish"))
	s.awaitRun("long")
	s.Host("c1").Must("muster backup create lab.mbak")
	s.Host("n1").Must("muster host stop")
	s.awaitOutput("c1", "muster nodes show n1 --json", "AGENT_AWAY")
	s.Host("c1").Wipe()

	s.Host("new").Must("muster backup restore lab.mbak --key-file recovery.key")
	s.awaitOutput("new", "muster nodes show n1 --json", "AGENT_AWAY")
	s.write("finish", "")
	s.awaitState("new", job, "COMPLETED")
	s.expectRuns(1, "long")
}
