package node

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/container/provision"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func inContainer(d *nodev1.DesiredAttempt) {
	d.Steps[0].Step.Containers = []*apiv1.Container{{Image: "/images/train.sqsh"}}
}

func TestAFetchThatHangsEndsAtItsOwnTimeLimitAndSparesTheNode(t *testing.T) {
	f, dir := newFake(t), t.TempDir()
	program := filepath.Join(dir, "muster-container")
	if err := os.WriteFile(program, []byte("#!/bin/sh\nexec /bin/sleep 600\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	f.begin(filepath.Join(dir, "agent"), func(c *Config) {
		c.Containers = &provision.Setup{Program: program, CacheDir: filepath.Join(dir, "images"), FetchTimeout: time.Second}
	})
	f.batch(5, dir, "#!/bin/sh\n", inContainer)
	f.eventually("the preparation fails", func() bool { return f.failed(5) != nil })
	if failure := f.failed(5); !failure.GetUsersFault() || !strings.Contains(failure.GetSentence(), "/images/train.sqsh was not fetched within 1s") {
		t.Errorf("the node reports %v", failure)
	}
}

func TestANodeWithoutARuntimeRunsNoContainerStepOnItself(t *testing.T) {
	f, dir := newFake(t), t.TempDir()
	f.begin(filepath.Join(dir, "agent"), nil)
	f.batch(6, dir, "#!/bin/sh\n", inContainer)
	f.eventually("the preparation fails", func() bool { return f.failed(6) != nil })
	if failure := f.failed(6); !strings.Contains(failure.GetSentence(), "cannot run containers") {
		t.Errorf("the node reports %v", failure)
	}
	if output := read(t, filepath.Join(dir, "slurm-6.out")); !strings.Contains(output, "cannot run containers") {
		t.Errorf("the job's error file has %q", output)
	}
}

func TestAFetchRunsInTheJobsCgroupAndEndsWithTheJob(t *testing.T) {
	f, work := newFake(t), visible(t)
	dir, program, seen := filepath.Join(work, "agent"), filepath.Join(work, "muster-container"), filepath.Join(work, "cgroups")
	// The agent sends the request only after it has moved the process.
	script := "#!/bin/sh\nread request\n/bin/cat /proc/self/cgroup >" + seen + ".new\n/bin/mv " + seen + ".new " + seen + "\nexec /bin/sleep 600\n"
	if err := os.WriteFile(program, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	withCgroups := kept(t, dir)
	f.begin(dir, func(c *Config) {
		withCgroups(c)
		c.Containers = &provision.Setup{Program: program, CacheDir: filepath.Join(dir, "images"), FetchTimeout: time.Hour}
	})
	f.batch(8, work, "#!/bin/sh\n", inContainer)
	waitFor(t, func() bool {
		_, err := os.Stat(seen)
		return err == nil
	})
	if cgroups := read(t, seen); !strings.Contains(cgroups, "/job_8.1/") {
		t.Errorf("the fetch is in these cgroups:\n%s", cgroups)
	}
	f.want(8, ended)
	f.eventually("the job is cleaned up", func() bool { return f.reaped(8) })
}

func TestARestartReportsAnOutageForAHungFetchOrABrokenRuntime(t *testing.T) {
	for cause, c := range map[string]struct {
		helper  string
		timeout time.Duration
	}{
		"was not fetched within":         {"exec /bin/sleep 600", time.Second},
		"/no/such/runtime does not work": {`read request; echo '{"resolved":{},"fetched":{}}'`, time.Hour},
	} {
		t.Run(cause, func(t *testing.T) {
			f, dir := newFake(t), visible(t)
			program := filepath.Join(dir, "muster-container")
			if err := os.WriteFile(program, []byte("#!/bin/sh\n"+c.helper+"\n"), 0o755); err != nil {
				t.Fatal(err)
			}
			f.begin(filepath.Join(dir, "agent"), func(config *Config) {
				config.Containers = &provision.Setup{Program: program, Runtime: "/no/such/runtime", CacheDir: filepath.Join(dir, "images"), FetchTimeout: c.timeout}
			})
			f.batch(5, dir, "#!/bin/sh\n", func(d *nodev1.DesiredAttempt) {
				inContainer(d)
				d.Job.Status.Restarts = 1
			})
			f.eventually("the preparation fails", func() bool { return f.failed(5) != nil })
			if failure := f.failed(5); failure.GetUsersFault() || !strings.Contains(failure.GetStorageFault().GetMessage(), cause) {
				t.Errorf("the node reports %v", failure)
			}
		})
	}
}
