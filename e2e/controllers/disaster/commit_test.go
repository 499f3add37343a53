package disaster

import "testing"

func TestAnAdoptedJobResumesFromWhatItCommittedAfterTheBackup(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	c1 := s.Host("c1")
	c1.Must("muster hosts trust n1 && muster backup create lab.mbak")
	job := s.submit("c1", "train", "--requeue --resume-args='{step}'", `[ -z "$1" ] || { echo "$1" > resumed; exit; }
for step in 100 200; do echo $step > step-$step; muster checkpoint commit step-$step --step $step; done
echo run >> saved.runs; `+until("never"))
	s.awaitRun("saved")
	c1.Must("sleep 1") // the node hears of the commit after the job does
	c1.Wipe()

	c1.Must("muster backup restore lab.mbak --key-file recovery.key")

	s.awaitOutput("c1", "muster checkpoint list "+job, "step-200")
	c1.Must("scontrol requeue " + job)
	s.awaitOutput("c1", "cat resumed", "200")
}

func TestCallsFromAJobThatTheBackupLacksWaitForItsAdoption(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	c1 := s.Host("c1")
	c1.Must("muster hosts trust n1 && muster backup create lab.mbak")
	s.write("state", "1")
	jobs := map[string]string{}
	for name, call := range map[string]string{
		"output": "muster output set x=1",
		"commit": "muster checkpoint commit state --step 1",
		"chain":  "sbatch --mem=10M --dependency=afterany:$SLURM_JOB_ID --wrap true",
		"update": "scontrol update JobId=$SLURM_JOB_ID Comment=late",
	} {
		jobs[name] = s.submit("c1", name, "", until("outage")+"; MUSTER_TIMEOUT=2m "+call)
		s.awaitRun(name)
	}
	c1.Wipe()
	s.write("outage", "")

	c1.Must("muster backup restore lab.mbak --key-file recovery.key")

	for _, job := range jobs {
		s.awaitState("c1", job, "COMPLETED")
	}
}
