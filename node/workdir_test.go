package node

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/node/environ"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestOnlyAPlainJobWithItsOutputElsewhereRunsWithoutItsDirectory(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	f.begin(filepath.Join(t.TempDir(), "agent"), nil)
	resumes := &apiv1.RecoveryPolicy{AutoResume: new(true)}
	for i, test := range []struct {
		level    uint32
		output   string
		recovery *apiv1.RecoveryPolicy
		failure  string
	}{
		{level: keptWorkDirLevel, failure: "The standard output "},
		{level: keptWorkDirLevel, output: os.DevNull},
		{level: keptWorkDirLevel, output: os.DevNull, recovery: resumes, failure: "The working directory "},
		{level: keptWorkDirLevel, output: os.DevNull, recovery: &apiv1.RecoveryPolicy{AutoResume: new(true), IsPartitionDefault: true}},
		{level: keptWorkDirLevel - 1, output: os.DevNull, recovery: resumes},
	} {
		job, missing := uint32(i+1), filepath.Join(t.TempDir(), "removed")
		f.batch(job, missing, "#!/bin/sh\n", func(d *nodev1.DesiredAttempt) {
			d.FeatureLevel, d.Job.Spec.StdoutPath, d.Job.Spec.Recovery = test.level, test.output, test.recovery
		})
		if test.failure == "" {
			f.eventually("the step is prepared", func() bool { return f.state(job, environ.BatchStep) == prepared })
			f.endAndReap(job)
			continue
		}
		f.eventually("the prepare failed", func() bool { return f.failed(job) != nil })
		if failure := f.failed(job); !failure.GetUsersFault() || !strings.Contains(failure.GetSentence(), test.failure+missing) {
			t.Errorf("%+v: %v", test, failure)
		}
	}
}

func TestAStepMayGoWithoutADirectoryOutsideTheJobs(t *testing.T) {
	spec := &apiv1.JobSpec{WorkDir: "/home/ann", Recovery: &apiv1.RecoveryPolicy{AutoResume: new(true)}}
	order := &nodev1.DesiredAttempt{FeatureLevel: keptWorkDirLevel, Job: &apiv1.Job{Spec: spec}}
	for dir, want := range map[string]bool{"/home/ann": true, "/home/ann/run": true, "/home/anna": false, "/scratch/7": false} {
		if needsWorkDir(order, dir) != want {
			t.Errorf("%s is needed: %v", dir, !want)
		}
	}
}
