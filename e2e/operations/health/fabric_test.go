package health

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestJobsHaveTheirOwnIMEXChannelsAndOutliveHarmlessXids(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("making device files needs root")
	}
	s := newSite(t, 2, &apiv1.Settings{})
	channels := t.TempDir()
	if err := os.WriteFile(filepath.Join(channels, "channel0"), nil, 0o666); err != nil {
		t.Fatal(err)
	}
	faults := func(gpus string) string { // The major number 60 is set aside for local use.
		return fmt.Sprintf(`{"cluster_uuid": "0a1b2c3d-0000-4000-8000-00000000abcd", "imex": {"channels": 8, "major": 60, "directory": %q}, "gpus": {%s}}`,
			channels, gpus)
	}
	s.faults("n1", faults(""))
	s.faults("n2", faults(""))
	s.Eventually(bound(40*time.Second), "the nodes report their fabric", func() bool {
		nodes := s.nodes()
		return nodes["n1"].Spec.ImexChannels != nil && nodes["n2"].Spec.ImexChannels != nil
	})
	if spec := s.nodes()["n1"].Spec; spec.GetImexChannels() == 0 {
		t.Skipf("device files cannot be made here: %q", spec.Limitations)
	}

	// Each job lists what its batch script and its tasks on both nodes see, once at its start and once when told to.
	list := fmt.Sprintf(`stat -c '%%n %%t:%%T %%a' %s/*`, channels)
	script := fmt.Sprintf(`%[1]s; srun sh -c "%[1]s"; until [ -e %[2]s/go-on ]; do sleep 0.1; done; srun sh -c "%[1]s"`, list, s.dir)
	seen := func(id string) []string {
		out, _ := os.ReadFile(filepath.Join(s.dir, id+".out"))
		return strings.Split(strings.TrimSpace(string(out)), "\n")
	}
	var jobs []string
	for range 2 {
		id := s.submit("--requeue", "-N2", "--gpus-per-node=4", "--mem=1G", "--wrap", script)
		s.Eventually(bound(20*time.Second), "job "+id+" has run a step", func() bool { return len(seen(id)) >= 3 })
		jobs = append(jobs, id)
	}

	s.faults("n1", faults(`"0": {"xids": [74, 144, 145, 146, 149]}`))
	s.Eventually(bound(20*time.Second), "the XIDs are reported", func() bool {
		return strings.Contains(s.Must(s.dir, "muster", "nodes", "show", "n1"), "GPU_XID_149")
	})
	s.Dev("stop", "n1")
	s.Dev("start", "n1")
	s.write("go-on", "", 0o644)
	for i, id := range jobs {
		s.WaitState(bound(40*time.Second), id, "COMPLETED")
		want := fmt.Sprintf("%s/channel%d 3c:%[2]d 666\n", channels, i+1)
		if got := strings.Join(seen(id), "\n") + "\n"; got != strings.Repeat(want, 5) || !strings.Contains(s.job(id), "Restarts=0") {
			t.Errorf("job %s is to see only %s\n%s%s", id, want, got, s.job(id))
		}
	}

	s.Dev("kill", "n1")
	s.Dev("start", "n1")
	id := s.submit("-N2", "--gpus-per-node=4", "--mem=1G", "--wrap", list)
	s.WaitState(bound(40*time.Second), id, "COMPLETED")
	if got, want := seen(id)[0], channels+"/channel3 3c:3 666"; got != want {
		t.Errorf("after a reboot a job sees %s, not %s; the node is %v", got, want, s.nodes()["n1"].Spec)
	}
	if n := s.nodes()["n1"]; n.Drain || len(n.GpusUnusableMask) > 0 {
		t.Errorf("harmless XIDs were held against the node: %v", n)
	}
	if left, err := os.ReadDir(channels); err != nil || len(left) != 1 || left[0].Name() != "channel0" {
		t.Errorf("the node's own directory holds %v, %v", left, err)
	}
}
