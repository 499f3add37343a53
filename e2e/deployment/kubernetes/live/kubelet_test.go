//go:build integration

package live

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

const (
	musterArchive = "../../../../bin/muster-image.tar"
	// cgroups is the sandbox's own subtree.
	cgroups = "/sys/fs/cgroup"
)

// machine is a Kubernetes Node: a kubelet and a containerd with their own directories and cgroup. All machines share
// the sandbox's address and bridge.
type machine struct {
	name string
	// startKubelet starts one that lasts as long as the cluster.
	startKubelet, killKubelet func()
}

func startMachine(t *testing.T, c *kubetest.Cluster, name string, port int, pauseArchive string) *machine {
	t.Helper()
	c.StartNamedDaemon(t, "containerd-"+name, "containerd", "--config="+c.WriteFile(t, "containerd-"+name+".toml",
		fmt.Sprintf(containerdFormat, name, pauseImage, cniPlugins, filepath.Join(c.Dir, "cni"))))
	for _, args := range [][]string{
		{"import", pauseArchive}, {"import", musterArchive}, {"tag", "localhost/muster:old", "localhost/muster:new"},
	} {
		kubetest.Eventually(t, fmt.Sprint("containerd has done ", args), func() error {
			options := []string{"--address=/run/" + name + "/containerd.sock", "--namespace=k8s.io", "images"}
			_, err := c.Try(t, "", "ctr", append(options, args...)...)
			return err
		})
	}
	makeCgroup(t, name)
	reservedMilliCPUs := runtime.NumCPU()*1000 - 1500
	if name == controlMachine {
		reservedMilliCPUs += 1000
	}
	configuration := c.WriteFile(t, "kubelet-"+name+".yaml", fmt.Sprintf(kubeletFormat, name, nodeIP, port, max(0, reservedMilliCPUs)))
	m := &machine{name: name}
	m.startKubelet = func() {
		m.killKubelet = c.StartNamedDaemon(t, "kubelet-"+name, "kubelet", "--kubeconfig="+c.Kubeconfig, "--config="+configuration,
			"--node-ip="+nodeIP, "--hostname-override="+name, "--root-dir=/var/lib/"+name+"/kubelet", "--cert-dir=/var/lib/"+name+"/pki")
	}
	m.startKubelet()
	return m
}

// makeCgroup creates a machine's cgroup in every hierarchy, as the kubelet demands of its root.
func makeCgroup(t *testing.T, name string) {
	t.Helper()
	hierarchies, err := os.ReadDir(cgroups)
	fatal.On(t, err)
	for _, hierarchy := range hierarchies {
		parent := filepath.Join(cgroups, hierarchy.Name())
		fatal.On(t, os.Mkdir(filepath.Join(parent, name), 0o755))
		for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
			if value, err := os.ReadFile(filepath.Join(parent, file)); err == nil {
				fatal.On(t, os.WriteFile(filepath.Join(parent, name, file), value, 0o644))
			}
		}
	}
}

// crash imitates a kernel panic: the pods fall silent without closing a connection, and the Node object stays.
func (m *machine) crash(t *testing.T) {
	t.Helper()
	m.killKubelet()
	var pids []string
	fatal.On(t, filepath.WalkDir(filepath.Join(cgroups, "pids", m.name), func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Name() != "cgroup.procs" {
			return err
		}
		content, err := os.ReadFile(path)
		pids = append(pids, strings.Fields(string(content))...)
		return err
	}))
	isUnplugged := false
	for _, pid := range pids { // A short process may have ended since.
		isUnplugged = exec.Command("nsenter", "--target", pid, "--net", "ip", "link", "set", "eth0", "down").Run() == nil || isUnplugged
	}
	if !isUnplugged {
		t.Fatalf("none of the processes %v of %s has a network to unplug", pids, m.name)
	}
	for _, pid := range pids {
		number, err := strconv.Atoi(pid)
		fatal.On(t, err)
		_ = syscall.Kill(number, syscall.SIGKILL)
	}
}

const containerdFormat = `version = 2
root = "/var/lib/%[1]s/containerd"
state = "/run/%[1]s"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"] # they write to /opt and load a module
[grpc]
address = "/run/%[1]s/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = %[2]q
disable_apparmor = true
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = %[3]q
conf_dir = %[4]q
`

// With protectKernelDefaults the kubelet exits instead of setting a tunable.
const kubeletFormat = `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
protectKernelDefaults: true
makeIPTablesUtilChains: false
oomScoreAdj: 0
syncFrequency: 10s
failSwapOn: false
failCgroupV1: false
cgroupDriver: cgroupfs
cgroupRoot: /%[1]s
containerRuntimeEndpoint: unix:///run/%[1]s/containerd.sock
volumePluginDir: /var/lib/%[1]s/volume-plugins
podLogsDir: /var/log/pods/%[1]s
port: %[3]d
healthzPort: 0
systemReserved: {cpu: %[4]dm}
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDomain: cluster.local
clusterDNS: [%[2]s]
resolvConf: ""
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
`
