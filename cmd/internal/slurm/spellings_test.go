package slurm

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/sacct"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sacctmgr"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sbatch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/scontrol"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	"github.com/muster-hpc/muster/cmd/internal/slurm/squeue"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The expected answers in this file are those of a real Slurm in e2e/slurm/differential.

func submitScript(t *testing.T, directives string) (*slurmtest.Cluster, string) {
	c := slurmtest.Recorded(t)
	s, stdout, stderr := c.Session(t, "sbatch", "--parsable")
	s.Stdin = strings.NewReader("#!/bin/sh\n#SBATCH " + directives + "\n")
	if code := sbatch.Run(t.Context(), s); code != 0 {
		t.Fatalf("%s: exit %d: %s", directives, code, stderr)
	}
	return c, strings.TrimSpace(stdout.String())
}

func TestOtherSpellingsSubmitTheSameJob(t *testing.T) {
	spec := func(directives string) *apiv1.JobSpec {
		c, _ := submitScript(t, directives)
		return c.Submitted[0].GetSpec()
	}
	for spelling, plain := range map[string]string{
		"-d 6":                      "-d afterany:6",
		"-d afterok:6,7":            "-d afterok:6,afterany:7",
		"-d 6?7":                    "-d afterany:6?afterany:7",
		"-d afterok:6:6":            "-d afterok:6",
		"-d 0":                      "",
		"-a [1-3]":                  "-a 1-3",
		"-a [1-3%2]":                "-a 1-3%2",
		"-a 1,,2,":                  "-a 1-2",
		"-a 1-3%":                   "-a 1-3",
		"-w 'n1 n2'":                "-w n1,n2",
		"-o none -e NONE":           "-o /dev/null -e /dev/null",
		`-J a\#b`:                   "-J 'a#b'",
		"-b 01/02/90":               "-b 2090-01-02",
		"-b '2090-01-02 03:04'":     "-b 2090-01-02T03:04",
		"--deadline 'now + 1 hour'": "--deadline now+1hour",
	} {
		got, want := spec("-o /out "+spelling), spec("-o /out "+plain)
		if !proto.Equal(got, want) {
			t.Errorf("%s:\n got %v\nwant %v", spelling, got, want)
		}
	}
}

func TestRequestsAreShownAsInSlurm(t *testing.T) {
	for directives, want := range map[string]string{
		"--mem=64000": " MinMemoryNode=62.50G ",
		"-x n4,n3":    " ExcNodeList=n[3-4]\n",
		"-n200 -O":    " NumCPUs=1 ",
	} {
		c, id := submitScript(t, directives)
		if got := c.Run(t, scontrol.Run, "scontrol", "show", "job", id); !strings.Contains(got.Stdout, want) {
			t.Errorf("%s: %q is not in %+v", directives, want, got)
		}
	}
}

func TestManyEvenlySpacedElementsAreARangeWithAStep(t *testing.T) {
	for indexes, want := range map[string]string{"1-99:2": "900_[1-99:2]\n", "0-12:4": "900_[0,4,8,12]\n"} {
		c := slurmtest.Recorded(t)
		c.Add(&apiv1.Job{Id: 900, Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_PENDING, ArrayJobId: 900, ArrayIndexes: indexes}})
		if got := c.Run(t, squeue.Run, "squeue", "-h", "-j", "900", "-o", "%i"); got.Stdout != want {
			t.Errorf("%s: %+v, want %q", indexes, got, want)
		}
	}
}

func TestAnswersGoToTheStreamsOfSlurm(t *testing.T) {
	for _, test := range []struct {
		run                    func(context.Context, *session.Session) int
		words                  []string
		code                   int
		stdout, stderrBeginsAs string
	}{
		{scontrol.Run, []string{"scontrol", "show", "hostnames", "n[3-1]"}, 0, "", "Invalid hostlist: n[3-1]\n"},
		{scontrol.Run, []string{"scontrol", "show", "hostnames", "n1 n[2-3]"}, 0, "n1\nn2\nn3\n", ""},
		{scontrol.Run, []string{"scontrol", "show", "hostnames", ""}, 0, "", ""},
		{sbatch.Run, []string{"sbatch", "-Nx", "--wrap=true"}, 255, "", "sbatch: error: \"x\" is not a valid node count\n"},
		{sbatch.Run, []string{"sbatch", "-N2-1", "--wrap=true"}, 255, "", "sbatch: error: Maximum node count 1 is less than minimum node count 2\n"},
		{sbatch.Run, []string{"sbatch", "-N2", "-n1", "--wrap=true", "--test-only"}, 0, "", "sbatch: warning: can't run 1 processes on 2 nodes, setting nnodes to 1\n"},
		{sacct.Run, []string{"sacct", "-j", "999", "-o", "JobName%4"}, 0, "JobN \n---- \n", ""},
		{sacctmgr.Run, []string{"sacctmgr", "-i", "delete", "account", "nosuch"}, 1, " Nothing deleted\n", ""},
	} {
		got := slurmtest.Recorded(t).Run(t, test.run, test.words...)
		if got.Code != test.code || got.Stdout != test.stdout || !strings.HasPrefix(got.Stderr, test.stderrBeginsAs) {
			t.Errorf("%q: %+v", test.words, got)
		}
	}
}

func TestChangingAJobThatHasStartedOrEndedAnswersAsSlurm(t *testing.T) {
	for _, test := range []struct {
		command, reason string
		want            slurmtest.Outcome
	}{
		{"release", "JOB_NOT_PENDING", slurmtest.Outcome{}},
		{"hold", "JOB_ENDED", slurmtest.Outcome{Code: 1, Stderr: "Job has already finished for job 6\n"}},
	} {
		c := slurmtest.Recorded(t)
		c.RefuseJob = func(uint32) *apiv1.ErrorDetail { return &apiv1.ErrorDetail{Reason: test.reason, Subject: "job 6"} }
		if got := c.Run(t, scontrol.Run, "scontrol", test.command, "6"); got != test.want {
			t.Errorf("%s: %+v", test.command, got)
		}
	}
}
