package doctor

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
)

// expect runs a check, and compares each finding with a status and a part of its text.
func expect(t *testing.T, examine func(*check) string, want ...string) {
	t.Helper()
	var r Report
	r.run("test", examine)
	if len(r) != len(want) {
		t.Fatalf("got %+v, want %q", r, want)
	}
	for i, f := range r {
		status, part, _ := strings.Cut(want[i], " ")
		if f.Status != Status(status) || !strings.Contains(f.Text(), part) {
			t.Errorf("got %s %s, want %s", f.Status, f.Text(), want[i])
		}
		if f.Status != Passed && f.Remedy == "" {
			t.Errorf("%q has no remedy", f.Text())
		}
	}
}

func TestHiddenExitsGiveAWarningOnlyIfRootCannotSeeThem(t *testing.T) {
	for _, test := range []struct {
		source string
		isRoot bool
		want   string
	}{
		{"pidfd", false, "ok every process"},
		{"connector", true, "ok if the agent has this command's rights"},
		{"", true, "warning behind a pipe"},
		{"", false, "skipped may tell an agent"},
	} {
		expect(t, func(c *check) string { return checkExits(c, test.source, test.isRoot) }, test.want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serveAs starts a server with a node's certificate and a clock that is ahead by offset.
func serveAs(t *testing.T, name string, offset time.Duration) string {
	ca, err := pki.NewCA("test")
	must(t, err)
	identity, err := ca.Issue(name, rpc.RoleNode)
	must(t, err)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Date", time.Now().Add(offset).UTC().Format(http.TimeFormat))
	}))
	server.TLS = identity.ServerTLS()
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestProbesTellClosedForeignAndMisdirectedPortsAndWrongClocks(t *testing.T) {
	foreign := httptest.NewTLSServer(http.NotFoundHandler())
	defer foreign.Close()
	endpoints := []*endpoint{
		{host: "n1", address: serveAs(t, "n1", 0), kind: agentPort},
		{host: "n2", address: serveAs(t, "n2", -time.Hour)},
		{host: "n3", address: serveAs(t, "n9", 15*time.Second)},
		{host: "n4", address: foreign.Listener.Addr().String()},
	}
	closed := subprocess.MustFreeAddress(t).String()
	for _, name := range []string{"n5", "n6"} {
		endpoints = append(endpoints, &endpoint{host: name, address: closed, kind: agentPort})
	}
	probeAll(t.Context(), endpoints)
	each := func(examine func(*endpoint, *check)) func(*check) string {
		return func(c *check) string {
			for _, e := range endpoints {
				examine(e, c)
			}
			return "fine"
		}
	}
	expect(t, each((*endpoint).checkReachable), "failure n3: n9 answers", "failure another program", "failure n[5-6]: agent port")
	expect(t, each((*endpoint).checkClock), "failure behind", "warning ahead of")
	at := func(later time.Duration) func(*check) string {
		return each(func(e *endpoint, c *check) { e.checkCertificate(c, time.Now().Add(later)) })
	}
	expect(t, at(0), "ok fine")
	expect(t, at(pki.CertificateLifetime-time.Hour), "warning overdue")
	expect(t, at(pki.CertificateLifetime+time.Hour), "failure expired")
	other, err := pki.NewCA("test")
	must(t, err)
	issuers := each(func(e *endpoint, c *check) { e.checkIssuer(c, []*x509.Certificate{other.Certificate()}) })
	expect(t, issuers, "failure n[1-3]: the certificate is not from the cluster's CA "+other.Pin().String()[:12])
	endpoints[0].certificate.PublicKeyAlgorithm = x509.RSA
	expect(t, at(0), "failure n1: the host key is an RSA key")
}

func TestASlowAnswerIsNoClockError(t *testing.T) {
	sent := time.Unix(100, 900e6)
	for date, want := range map[int64]time.Duration{100: 0, 103: 0, 106: 2100 * time.Millisecond, 96: -3900 * time.Millisecond} {
		if got := leastOffset(time.Unix(date, 0), sent, sent.Add(3*time.Second)); got != want {
			t.Errorf("date %d: offset %v, want %v", date, got, want)
		}
	}
}

func TestMissingCgroupControllersAndLowLimitsAreReported(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	cgroups := func(c *check) string { return checkCgroups(c, dir) }
	expect(t, cgroups, "warning cpuset, memory, devices, freezer")
	write("cgroup.controllers", "cpuset cpu pids\n")
	expect(t, cgroups, "warning controllers memory,")
	write("cgroup.controllers", "cpuset cpu memory\n")
	expect(t, cgroups, "ok cgroup v2")

	limits := func(files, locked string) func(*check) string {
		text := fmt.Sprintf("Max open files   1024   %s   files\nMax locked memory   65536   %s   bytes\n", files, locked)
		return func(c *check) string { return checkLimits(c, write("limits", text)) }
	}
	expect(t, limits("4096", "8388608"), "warning lock only 8 MiB", "warning only 4096 files")
	expect(t, limits("1048576", "unlimited"), "ok any amount")
}

func TestFullAndUnsuitableDisksAreReported(t *testing.T) {
	for want, stat := range map[string]unix.Statfs_t{
		"ok /d has 4.0 GiB free":      {Bavail: 4096},
		"warning /d has 1.0 GiB free": {Bavail: 1024},
		"failure /d has 10 MiB free":  {Bavail: 10},
		"failure inodes":              {Bavail: 4096, Files: 100},
		"failure read-only":           {Bavail: 4096, Flags: unix.ST_RDONLY},
		"warning in memory":           {Bavail: 4096, Type: unix.TMPFS_MAGIC},
	} {
		stat.Bsize = 1 << 20
		controller := daemon{kind: hostctl.Controller, Config: hostctl.Config{Dir: "/d"}}
		expect(t, func(c *check) string { return checkDisk(c, controller, stat) }, want)
	}
}

func TestGPUsThatTheDriverDoesNotSeeAreReported(t *testing.T) {
	noLibrary := &nodev1.GpuUnknown{Sentence: "unknown: install the library"}
	one := []*nodev1.GpuDevice{{}, {Mig: &nodev1.GpuMig{}}}
	for want, inventory := range map[string]*nodev1.GpuInventory{
		"ok no NVIDIA or AMD GPU":  {Unknown: noLibrary, PciGpus: proto.Uint32(0)},
		"failure cannot be asked":  {Unknown: noLibrary, PciGpus: proto.Uint32(8)},
		"failure driver sees 1":    {Devices: one, PciGpus: proto.Uint32(2)},
		"ok 1 GPUs, driver 580.65": {Devices: one, PciGpus: proto.Uint32(1), DriverVersion: "580.65"},
	} {
		expect(t, func(c *check) string { return checkInventory(c, inventory) }, want)
	}
}

func TestBackupsAreJudgedByAgeAndPlace(t *testing.T) {
	now := time.Now()
	taken := func(age time.Duration) *apiv1.StoredBackup {
		return &apiv1.StoredBackup{Location: "there", Time: timestamppb.New(now.Add(-age))}
	}
	toS3 := &apiv1.BackupSchedule{Destination: &apiv1.BackupDestination{Location: "s3://bucket"}}
	off := &apiv1.BackupSchedule{Disabled: proto.Bool(true)}
	for want, status := range map[string]*apiv1.GetBackupStatusResponse{
		"failure no recovery key":        {},
		"warning no backup has been":     {Recipient: "key"},
		"ok 1h0m0s old, at there":        {Recipient: "key", Schedule: toS3, Last: taken(time.Hour)},
		"failure overdue":                {Recipient: "key", Schedule: toS3, Last: taken(time.Hour), Alarms: []string{"overdue"}},
		"warning on the only controller": {Recipient: "key", Last: taken(time.Hour)},
		"warning does not open it":       {Recipient: "key", Schedule: off, Last: taken(time.Hour)},
		"warning no controller checks":   {Recipient: "key", Schedule: off, Last: &apiv1.StoredBackup{Recipient: "key", Time: timestamppb.New(now)}},
		"ok 2m0s old":                    {Recipient: "key", Schedule: toS3, Last: taken(0), Outcomes: []*apiv1.BackupOutcome{{}, {Last: taken(2 * time.Minute)}}},
		"failure the schedule is off":    {Recipient: "key", Schedule: off, Last: taken(25 * time.Hour)},
	} {
		expect(t, func(c *check) string { return checkBackups(c, status, nil, 1, now) }, want)
	}
}

func TestANodeThatIsUpButSilentIsReported(t *testing.T) {
	nodes := []*apiv1.Node{{Number: 1, State: apiv1.NodeState_NODE_STATE_UP, Spec: &apiv1.NodeSpec{Name: "n1"}}}
	expect(t, func(c *check) string { return checkNodes(c, nodes, nil) }, "ok 1 up")
	expect(t, func(c *check) string { return checkNodes(c, nodes, []*apiv1.SilentNode{{Node: 1}}) }, "warning n1: not responding")
}

func TestTheRemedyForANodeFitsWhyItIsOutOfService(t *testing.T) {
	const up = apiv1.NodeState_NODE_STATE_UP
	for want, n := range map[string]*apiv1.Node{
		"rebooting":     {Reboot: &apiv1.NodeReboot{State: apiv1.RebootState_REBOOT_STATE_ISSUED}},
		"not returned":  {Reboot: &apiv1.NodeReboot{State: apiv1.RebootState_REBOOT_STATE_TIMED_OUT}},
		"cancel_reboot": {State: up, Drain: true, DrainCause: apiv1.DrainCause_DRAIN_CAUSE_REBOOT},
		"nodes accept":  {State: up, Drain: true, DrainCause: apiv1.DrainCause_DRAIN_CAUSE_HARDWARE},
	} {
		var r Report
		r.run("nodes", func(c *check) string { return checkNodes(c, []*apiv1.Node{n}, nil) })
		if got := fmt.Sprint(r); !strings.Contains(got, want) || strings.Contains(got, "nodes re") {
			t.Errorf("want %q in %s", want, got)
		}
	}
}
