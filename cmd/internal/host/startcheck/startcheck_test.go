package startcheck

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/doctor"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

func TestTheNodeWithTheFirewallIsBlamed(t *testing.T) {
	for _, count := range []int{4, 4000} {
		nodes, _ := notation.Expand(fmt.Sprintf("n[1-%d]", count))
		targets := Addresses{"n1": "a:1", "n2": "b:1", "n3": "c:1"}
		for want, isBlocked := range map[string]func(from, to string) bool{
			"":       func(_, _ string) bool { return false },
			"n1":     func(_, to string) bool { return to == "n1" },
			"n2":     func(from, _ string) bool { return from == "n2" },
			"n3":     func(from, to string) bool { return from == "n3" || to == "n3" },
			"n4":     func(from, to string) bool { return from == "n4" && to == "n2" },
			"n[1,3]": func(from, to string) bool { return from == "n3" || to == "n1" },
		} {
			found := map[string]Obstacles{}
			for _, from := range nodes {
				found[from] = Obstacles{}
				for to := range targets {
					if from != to && isBlocked(from, to) {
						found[from][to] = "no answer"
					}
				}
			}
			r := NewResults(nodes)
			r.AddConnections(targets, found)
			if news := r.News(); notation.Fold(r.Failed()) != want || len(news) != len(r.Failed()) || r.News() != nil {
				t.Errorf("of %d nodes, %q should fail: %q", count, want, news)
			}
		}
	}
}

func TestPortsComeFromTheRangeOnceEach(t *testing.T) {
	for _, text := range []string{"61000", "61000-61009", "80-9000", "9000-8000", "65000-70000", "a-b"} {
		if _, err := ParsePorts(text); err == nil {
			t.Errorf("%s is accepted", text)
		}
	}
	p, _ := ParsePorts("64100-64119")
	addresses, err := p.Choose("h", minPorts)
	slices.Sort(addresses)
	if err != nil || len(slices.Compact(addresses)) != minPorts || addresses[0] < "h:64100" || addresses[minPorts-1] > "h:64119" {
		t.Errorf("%v, %v", addresses, err)
	}
	if more, err := p.Choose("h", 10); err == nil {
		t.Errorf("a range of 20 also has %v", more)
	}
}

func TestOnlySocketsLeaveALongTemporaryDirectory(t *testing.T) {
	long := filepath.Join(t.TempDir(), strings.Repeat("x", 80))
	if err := os.Mkdir(long, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		candidates []string
		want       LocalPlaces
		status     doctor.Status
	}{
		{[]string{long, "/tmp"}, LocalPlaces{Agent: "/tmp", Data: long}, doctor.Passed},
		{[]string{long + "/missing", "/tmp"}, LocalPlaces{Agent: "/tmp", Data: "/tmp"}, doctor.Warning},
		{[]string{long + "/missing"}, LocalPlaces{}, doctor.Failure},
	} {
		if got, finding := ChooseLocalPlaces(c.candidates); got != c.want || finding.Status != c.status {
			t.Errorf("%v: %v, %v", c.candidates, got, finding)
		}
	}
}

func TestOneSlowSyncDoesNotMakeADiskSlow(t *testing.T) {
	for want, delays := range map[time.Duration][]time.Duration{
		time.Millisecond: {5 * time.Second, time.Millisecond},
		time.Second:      {2 * time.Second, time.Second, 3 * time.Second},
		20 * time.Second: {20 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			got, _ := measureSync(func() error {
				time.Sleep(delays[0])
				delays = delays[1:]
				return nil
			})
			if got != want {
				t.Errorf("measured %v, not %v", got, want)
			}
		})
	}
}

func TestARuntimeIsRequiredOnlyIfTheScriptAndTheSiteHaveOne(t *testing.T) {
	if UsesContainers(nil, "# srun --container-image=x\nsrun a") || !UsesContainers(nil, "srun \\\n --container-image x a") {
		t.Error("only an image outside comments counts")
	}
	r := NewResults([]string{"n1", "n2"})
	r.Add("n1", warn(containers, "none", ""))
	if r.RequireRuntime(); len(r.Failed()) > 0 {
		t.Error("n1 is left out though no node has a runtime")
	}
	r.Add("n2", pass(containers, "enroot"))
	if r.RequireRuntime(); !slices.Equal(r.Failed(), []string{"n1"}) {
		t.Errorf("%v are left out", r.Failed())
	}
}

func TestMissingGPUsAreNamed(t *testing.T) {
	r := NewResults([]string{"n1", "n2"})
	r.AddJoined(&apiv1.Node{Spec: &apiv1.NodeSpec{Name: "n1", Gpus: make([]*apiv1.Gpu, 8)}}, 8)
	r.AddJoined(&apiv1.Node{Spec: &apiv1.NodeSpec{Name: "n2", Gpus: make([]*apiv1.Gpu, 7)}}, 8)
	if news := r.News(); len(news) != 1 || !strings.Contains(news[0], "n2: Slurm has granted 8 GPUs, but the driver shows 7") {
		t.Errorf("%q", news)
	}
}
