package hostrun

import (
	"context"
	"encoding/hex"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestLimitsComeFromTheEnvironmentOrEitherCgroupVersion(t *testing.T) {
	version2 := map[string]string{"cpu.max": "250000 100000\n", "memory.max": "2147483648\n"}
	for name, test := range map[string]struct {
		files, environment map[string]string
		want               limits
	}{
		"no cgroup":           {},
		"version 2":           {files: version2, want: limits{2500, 2048}},
		"version 2, no limit": {files: map[string]string{"cpu.max": "max 100000\n", "memory.max": "max\n"}},
		"version 1": {want: limits{500, 1024}, files: map[string]string{
			"cpu/cpu.cfs_quota_us": "50000\n", "cpu/cpu.cfs_period_us": "100000\n", "memory/memory.limit_in_bytes": "1073741824\n"}},
		"version 1, no limit": {files: map[string]string{
			"cpu/cpu.cfs_quota_us": "-1\n", "cpu/cpu.cfs_period_us": "100000\n", "memory/memory.limit_in_bytes": "9223372036854771712\n"}},
		"environment": {files: version2, environment: map[string]string{cpuLimitVariable: "8000"}, want: limits{8000, 2048}},
	} {
		root := fstest.MapFS{}
		for file, content := range test.files {
			root[cgroupRoot+"/"+file] = &fstest.MapFile{Data: []byte(content)}
		}
		got, err := readLimits(func(name string) string { return test.environment[name] }, root)
		if err != nil || got != test.want {
			t.Errorf("%s: %+v, %v; want %+v", name, got, err, test.want)
		}
	}
	if _, err := readLimits(func(string) string { return "1Gi" }, fstest.MapFS{}); err == nil {
		t.Error("a limit with a unit was accepted")
	}
}

func TestAFractionOfACPUIsOfferedOnlyIfItIsAll(t *testing.T) {
	for milliCPUs, want := range map[uint64]int{100: 1, 1000: 1, 3999: 3} {
		if got := (limits{milliCPUs: milliCPUs}).offeredCPUs(); got != want {
			t.Errorf("%d thousandths give %d CPUs, want %d", milliCPUs, got, want)
		}
	}
}

func TestOnlyAVoterIsReady(t *testing.T) {
	for says, own := range map[string]*apiv1.Member{
		"":              {Id: "own", Voter: true},
		"does not vote": {Id: "own"},
		"quarantined":   {Id: "own", Voter: true, Quarantine: "damaged"},
		"not a member":  {Id: "former", Voter: true},
	} {
		err := checkAnswererVotes(&apiv1.GetClusterResponse{AnsweredBy: "own", Members: []*apiv1.Member{{Id: "other", Voter: true}, own}})
		if (err == nil) != (says == "") || (err != nil && !strings.Contains(err.Error(), says)) {
			t.Errorf("%v: %v; want %q", own, err, says)
		}
	}
}

func TestControllersNeedDistinctDNSNames(t *testing.T) {
	for _, list := range []controllerList{nil, {""}, {"10.0.0.1"}, {"[::1]:7800"}, {"c.a.svc", "c.b.svc"}} {
		if list.check() == nil {
			t.Errorf("%q was accepted", list)
		}
	}
	list := controllerList{"c-0.lab.svc", "c-1.lab.svc:9000"}
	if err := list.check(); err != nil || list.indexOf("c-1") != 1 {
		t.Errorf("%q: %v, index %d", list, err, list.indexOf("c-1"))
	}
	if got := list.addresses(7800); !slices.Equal(got, []string{"c-0.lab.svc:7800", "c-1.lab.svc:9000"}) {
		t.Errorf("addresses: %q", got)
	}
}

// Another derivation would lock out every controller that loses its volume after an upgrade. The value is from `openssl mac`.
func TestTheDerivationFromASeedIsFrozen(t *testing.T) {
	const want = "57f07e282f3abb1b2125152e8bdf9281debef18d4a0340f5d1d56ac785de67a8"
	if got := hex.EncodeToString(seed("0123456789abcdef0123456789abcdef").derive("muster-controller", "c0")); got != want {
		t.Errorf("derived %s, want %s", got, want)
	}
}

func TestAShortSeedIsRefused(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, loginSeedFile), []byte("hunter2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := readSeed(dir, loginSeedFile); err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("readSeed: %v", err)
	}
}

func TestTheConfigurationOfAnInstalledHostIsNotReplaced(t *testing.T) {
	host := &hostctl.Host{Layout: hostlayout.Layout{Root: t.TempDir()}}
	if err := host.MakeDirs(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(host.ConfigPath(hostctl.Agent), []byte("name: n1\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	r := &runner{host: host, log: slog.New(slog.DiscardHandler)}
	err := r.writeConfigs(context.Background(), hostctl.Agent)
	if err == nil || !strings.Contains(err.Error(), "muster host start") || !host.IsConfigured(hostctl.Agent) {
		t.Errorf("writeConfigs: %v", err)
	}
}

func TestTLSNamesAreDNSNamesOrAddresses(t *testing.T) {
	for name, isValid := range map[string]bool{
		"lab-api.hpc.svc": true, "*.example.org": true, "10.0.0.1": true, "2001:db8::1": true,
		"": false, "https://example.org": false, "example.org:7800": false,
	} {
		if err := checkTLSNames([]string{name}); (err == nil) != isValid {
			t.Errorf("%q: %v", name, err)
		}
	}
}
