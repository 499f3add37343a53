package disaster

import "testing"

const suspendingPartitions = `cluster_name: muster
partitions:
  - {name: main, nodes: ALL, is_default: true, priority_tier: 1, preempt_mode: PREEMPT_MODE_SUSPEND}
  - {name: urgent, nodes: ALL, priority_tier: 2}
settings: {preempt_exempt_s: 1}
`

func TestAJobThatSuspendedAnotherAfterTheBackupIsAdopted(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	s.write("cluster.yaml", suspendingPartitions)
	s.Host("c1").Must("muster apply -f cluster.yaml")
	known := s.submit("c1", "known", "-c2", until("finish"))
	s.awaitRun("known")
	s.Host("c1").Must("muster backup create lab.mbak")
	unknown := s.submit("c1", "unknown", "-c2", until("finish"))
	s.awaitRun("unknown")
	preemptor := s.submit("c1", "preemptor", "-p urgent -c4", until("give-back"))
	s.awaitRun("preemptor")
	s.Host("c1").Wipe()

	s.Host("c1").Must("muster backup restore lab.mbak --key-file recovery.key")

	s.awaitState("c1", preemptor, "RUNNING")
	s.awaitState("c1", known, "SUSPENDED")
	s.awaitState("c1", unknown, "SUSPENDED")
	s.write("give-back", "")
	s.write("finish", "")
	for _, job := range []string{preemptor, known, unknown} {
		s.awaitState("c1", job, "COMPLETED")
	}
	s.expectRuns(1, "known", "unknown", "preemptor")
}
