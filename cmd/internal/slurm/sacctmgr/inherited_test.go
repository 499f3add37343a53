package sacctmgr

import (
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
)

func TestAssociationsShowTheNearestLimitsAbove(t *testing.T) {
	c := slurmtest.Recorded(t)
	mustRun(t, c, "-i add account physics MaxJobs=3 MaxSubmitJobs=9 GrpTRES=cpu=8")
	mustRun(t, c, "-i add account laser parent=physics MaxJobs=2")
	mustRun(t, c, "-i add user ann account=laser MaxSubmitJobs=0")
	const show = "-nP show assoc account=laser format=user,maxjobs,maxsubmit,grptres"
	if got := mustRun(t, c, show); got != "|2|9|\nann|2|0|\n" {
		t.Errorf("with inherited limits:\n%s", got)
	}
	if got := mustRun(t, c, show+" woplimits"); got != "|2||\nann||0|\n" {
		t.Errorf("without inherited limits:\n%s", got)
	}
}

func TestQosNormalCanBeListedAndModifiedWithoutBeingAdded(t *testing.T) {
	c := slurmtest.Recorded(t)
	const show = "-nP show qos format=name,priority"
	mustRun(t, c, "-i add qos high")
	mustRun(t, c, "-i modify qos set priority=5")
	if got := mustRun(t, c, show); got != "normal|0\nhigh|5\n" {
		t.Errorf("before normal is modified:\n%s", got)
	}
	mustRun(t, c, "-i modify qos normal set priority=7")
	if got := mustRun(t, c, show+" name=normal"); got != "normal|7\n" {
		t.Errorf("after normal is modified:\n%s", got)
	}
}

func TestTimesOfPreemptionAreKeptToTheSecond(t *testing.T) {
	c := slurmtest.Recorded(t)
	mustRun(t, c, "-i add qos low")
	for _, span := range []string{"00:00:20", "00:00:00", "1-00:01:01"} {
		mustRun(t, c, "-i modify qos low set GraceTime="+span+" PreemptExemptTime="+span)
		if got := mustRun(t, c, "-nP show qos low format=gracetime,preemptexempttime"); got != span+"|"+span+"\n" {
			t.Errorf("%s has become %s", span, got)
		}
	}
}

func TestAUsersGroupCountsStandBesideTheMaximums(t *testing.T) {
	c := slurmtest.Recorded(t)
	mustRun(t, c, "-i add account lab MaxJobs=3")
	mustRun(t, c, "-i add user ann account=lab")
	for _, test := range []struct{ change, want string }{
		{"GrpSubmitJobs=2", "|2|3|"}, {"MaxSubmitJobs=5", "|2|3|5"}, {"GrpJobs=4", "4|2|3|5"}, {"GrpSubmitJobs=-1", "4||3|5"},
	} {
		mustRun(t, c, "-i modify user ann where account=lab set "+test.change)
		if got := mustRun(t, c, "-nP show assoc user=ann format=grpjobs,grpsubmit,maxjobs,maxsubmit"); got != test.want+"\n" {
			t.Errorf("after %s: %s", test.change, got)
		}
	}
}

func TestWithinGoesWithAnyPreemptMode(t *testing.T) {
	c := slurmtest.Recorded(t)
	mustRun(t, c, "-i add qos low")
	for _, test := range [][2]string{{"within", "within"}, {"Requeue,WITHIN", "within,requeue"}, {"cancel", "cancel"}, {"cluster", "cluster"}} {
		mustRun(t, c, "-i modify qos low set PreemptMode="+test[0])
		if got := mustRun(t, c, "-nP show qos low format=preemptmode"); got != test[1]+"\n" {
			t.Errorf("%s has become %s", test[0], got)
		}
	}
}
