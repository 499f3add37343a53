package node

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/node/environ"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// addReplica gives an order a prepared step of replica 0 of a role.
func addReplica(d *nodev1.DesiredAttempt, id, role uint32, command string) {
	spec := &apiv1.StepSpec{
		Args: []string{"sh", "-c", command}, WorkDir: d.Job.Spec.WorkDir, EnvironmentBlob: d.Job.Spec.EnvironmentBlob,
		Role: &role, Group: &apiv1.StepGroup{},
	}
	d.Steps = append(d.Steps, &nodev1.DesiredStep{
		Step: &apiv1.Step{JobId: d.Job.Id, Id: id, Attempt: 1, NodeList: "n1", NumTasks: 1, Unreported: []uint32{7}, Spec: spec},
		Want: prepared, Ranks: []uint32{0}, TasksPerNode: []uint32{1},
	})
}

func (f *fake) awaitReady(step uint32) (port uint32) {
	isReady := func(r *logv1.TaskReport) bool {
		return r.GetReadiness().GetIsReady() && r.GetReadiness().GetStepId() == step
	}
	return f.awaitReport("ready", isReady).GetReadiness().GetPort()
}

func TestACommandProbeRunsBesideItsTaskAndAgainAfterARestartOfTheAgent(t *testing.T) {
	f, work := newFake(t), visible(t)
	dir := filepath.Join(work, "agent")
	confined := kept(t, dir)
	l := f.begin(dir, confined)
	// Its mark is in the job's private /tmp.
	probe := &apiv1.Probe_Command{Command: `test -f /tmp/up.$MUSTER_PORT && echo "$MUSTER_ROLE $MUSTER_PORT $MUSTER_STEP_COOKIE." >seen`}
	f.batch(3, work, "#!/bin/sh\necho >/tmp/up.$MUSTER_PORT; exec sleep 600\n", func(d *nodev1.DesiredAttempt) {
		d.Job.Spec.Roles = []*apiv1.JobRole{{Name: "web", Service: true, Probe: &apiv1.Probe{Kind: probe}}}
	})
	f.eventually("prepared", func() bool { return f.state(3, environ.BatchStep) == prepared })
	f.want(3, running)
	port := f.awaitReady(environ.BatchStep)
	if err := l.end(); err != nil {
		t.Fatal(err)
	}
	if got, want := read(t, filepath.Join(work, "seen")), fmt.Sprintf("web %d .\n", port); got != want {
		t.Errorf("the probe saw %q, want %q", got, want)
	}
	f.update(func() { f.reports, f.seen = nil, map[string]bool{} })
	f.begin(dir, confined)
	if again := f.awaitReady(environ.BatchStep); again != port {
		t.Errorf("port %d became %d", port, again)
	}
	f.want(3, ended)
	f.eventually("reaped", func() bool { return f.reaped(3) })
}

func TestARestartedReplicaKeepsItsPortAndTheMembersFileFollows(t *testing.T) {
	f, work := newFake(t), t.TempDir()
	a := f.begin(filepath.Join(t.TempDir(), "agent"), nil).a
	const note = "echo $MUSTER_PORT >>ports"
	f.batch(3, work, "", func(d *nodev1.DesiredAttempt) {
		d.Job.Spec.Roles, d.Steps = []*apiv1.JobRole{{Name: "web", Service: true, GroupSize: 1}}, nil
		addReplica(d, 1, 0, note)
	})
	f.through(3, 1)
	f.update(func() {
		d := f.desired[0]
		d.Steps, d.RolesGeneration = nil, 4
		d.Roles = []*apiv1.RoleStatus{{Name: "web", Wanted: 2, Replicas: []*apiv1.ReplicaStatus{{Address: "h:1"}, {Id: 1}}}}
		addReplica(d, 2, 0, note)
	})
	f.through(3, 2)
	if ports := strings.Fields(read(t, filepath.Join(work, "ports"))); len(ports) != 2 || ports[0] != ports[1] {
		t.Errorf("its ports were %q", ports)
	}
	waitFor(t, func() bool {
		data, _ := os.ReadFile(a.records.NoticeFile(3, 1) + environ.MembersSuffix)
		return strings.HasPrefix(string(data), `{"generation":4,"roles":{"web":{"ready":false,"wanted":2,"addresses":["h:1"],"replicas":[{`)
	})
}

func TestOnlyTheTrainerTrainsAndItsSavesPrecedeItsEnd(t *testing.T) {
	f, work, s := newFake(t), t.TempDir(), &shelf{}
	f.begin(filepath.Join(t.TempDir(), "agent"), func(c *Config) { c.Checkpoints = s })
	train := func(steps string) string { return "for i in " + steps + "; do echo step $i loss 0.5; done; exit 1" }
	f.batch(3, work, "", func(d *nodev1.DesiredAttempt) {
		d.FeatureLevel, d.Steps, d.Watch = 13, nil, &nodev1.DesiredWatch{}
		d.Job.Spec.Roles = []*apiv1.JobRole{{Name: "train", RestartScope: apiv1.RestartScope_RESTART_SCOPE_ROLE}, {Name: "web", Service: true}}
		d.Job.Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{work}, ScanIntervalS: 3600}
		d.Job.Spec.Recovery = &apiv1.RecoveryPolicy{AutoResume: new(true), Hang: &apiv1.HangDetection{ProgressPattern: `step (?P<step>\d+)`}}
		addReplica(d, 1, 1, train("101 102 103 104 105"))
	})
	f.through(3, 1)
	s.mu.Lock()
	s.saved = append(s.saved, saved(work+"/a", 7))
	s.mu.Unlock()
	f.update(func() { f.desired[0].Steps = nil; addReplica(f.desired[0], 2, 0, train("3 4 5 6 7")) })
	f.through(3, 2)
	f.update(func() { f.desired[0].Steps = nil; addReplica(f.desired[0], 3, 0, train("4 5 6")) })
	f.through(3, 3)
	f.mu.Lock()
	defer f.mu.Unlock()
	trained := slices.IndexFunc(f.reports, func(r *logv1.TaskReport) bool { return r.GetProgressed().GetStep() == 7 })
	seen := slices.IndexFunc(f.reports, func(r *logv1.TaskReport) bool { return r.GetCheckpointSeen() != nil })
	end := slices.IndexFunc(f.reports, func(r *logv1.TaskReport) bool { return r.GetStepEnded().GetStepId() == 2 })
	repeated := slices.IndexFunc(f.reports, func(r *logv1.TaskReport) bool { return r.GetProgressed().GetLastStep() == 6 })
	if !slices.IsSorted([]int{0, trained, seen, end, repeated}) {
		t.Errorf("reported %v", f.reports)
	}
}
