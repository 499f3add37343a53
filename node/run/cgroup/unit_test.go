package cgroup_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/node/run/cgroup"
)

const jobsUnit = "system.slice/muster-jobs.service"

// fakeUnit makes the files of a running unit below a plain directory.
func fakeUnit(t *testing.T, mount string) {
	t.Helper()
	for _, group := range []string{"", "supervisors", "muster", "muster/n1"} {
		for name, content := range files2 {
			put(t, filepath.Join(mount, jobsUnit, group, name), content)
		}
	}
}

func detectWithUnit(t *testing.T, mount string) *cgroup.Hierarchy {
	t.Helper()
	d := cgroup.Detection{Node: "n1", Proc: fakeProc(t, "cgroup2 "+mount+" cgroup2 rw 0 0\n", "0::/system.slice/muster-agent.service\n")}
	var err error
	if d.Unit, err = d.OpenUnit("muster-jobs.service"); err != nil {
		t.Fatal(err)
	}
	h, missing := cgroup.Detect(d)
	if h == nil {
		t.Fatal(missing)
	}
	return h
}

func TestAgentAndKeeperFindJobsInTheJobsUnit(t *testing.T) {
	mount := t.TempDir()
	fakeUnit(t, mount)
	want := filepath.Join(mount, jobsUnit, "muster/n1")
	if got := detectWithUnit(t, mount).Roots()[cgroup.Unified]; got != want {
		t.Errorf("the agent uses %s, want %s", got, want)
	}
	keeper := cgroup.Detection{Node: "n1", Proc: fakeProc(t, "cgroup2 "+mount+" cgroup2 rw 0 0\n", "0::/"+jobsUnit+"/supervisors\n")}
	var err error
	if keeper.Unit, err = keeper.EnclosingUnit(); err != nil {
		t.Fatal(err)
	}
	if h, missing := cgroup.Detect(keeper); h == nil || h.Roots()[cgroup.Unified] != want {
		t.Errorf("the keeper uses %v (%q), want %s", h, missing, want)
	}
}

func TestJobsOfAnEarlierAgentKeepTheirCgroups(t *testing.T) {
	for _, parent := range []string{"", "system.slice/site-agent.service"} {
		mount := t.TempDir()
		fakeUnit(t, mount)
		former := filepath.Join(mount, parent, "muster/n1")
		put(t, filepath.Join(former, "job_7.1/cgroup.procs"), "4711\n")
		h := detectWithUnit(t, mount)
		old := cgroup.Name{Job: 7, Attempt: 1}
		if names, err := h.Names(); err != nil || !slices.Equal(names, []cgroup.Name{old}) {
			t.Errorf("names %v, %v", names, err)
		}
		if pids, err := h.Find(old).Procs(); err != nil || !slices.Equal(pids, []int{4711}) {
			t.Errorf("processes %v, %v", pids, err)
		}
		if got := h.OfJob(7, 1).Roots()[cgroup.Unified]; got != former {
			t.Errorf("new steps of the attempt go to %s, want %s", got, former)
		}
		if h.OfJob(7, 2) != h {
			t.Error("the next attempt does not go to the unit")
		}
	}
}

func TestProcessesEnterTheUnitInEveryHierarchyThatHasIt(t *testing.T) {
	systemd, pids, freezer := t.TempDir(), t.TempDir(), t.TempDir()
	fakeUnit(t, systemd)
	fakeUnit(t, pids)
	mounts := "cgroup " + systemd + " cgroup rw,name=systemd 0 0\ncgroup " + pids + " cgroup rw,pids 0 0\ncgroup " + freezer + " cgroup rw,freezer 0 0\n"
	d := cgroup.Detection{Proc: fakeProc(t, mounts, "2:freezer:/\n1:name=systemd:/system.slice/muster-agent.service\n")}
	unit, err := d.OpenUnit("muster-jobs.service")
	if err != nil {
		t.Fatal(err)
	}
	if err := unit.Add(4711); err != nil {
		t.Fatal(err)
	}
	wantFile(t, filepath.Join(systemd, jobsUnit, "supervisors"), "cgroup.procs", "4711")
	wantFile(t, filepath.Join(pids, jobsUnit, "supervisors"), "cgroup.procs", "4711")
	if entries, _ := os.ReadDir(freezer); len(entries) > 0 {
		t.Errorf("%v was created outside the unit", entries)
	}
	if _, err := d.OpenUnit("stopped.service"); err == nil || !strings.Contains(err.Error(), "must be running") {
		t.Errorf("a unit without a cgroup: %v", err)
	}
	if unit, err := d.EnclosingUnit(); unit != nil || err != nil {
		t.Errorf("the agent's own unit counts as the jobs': %v, %v", unit, err)
	}
}
