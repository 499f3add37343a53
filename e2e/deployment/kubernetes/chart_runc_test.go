//go:build integration

package kubernetes

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/runtime-spec/specs-go"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// podSubnet exists only in the test's network namespace.
const (
	podSubnet  = "10.78.0."
	podGateway = podSubnet + "254"
)

// runtimeCapabilities are those that containerd gives a container.
var runtimeCapabilities = strings.Fields(`CAP_CHOWN CAP_DAC_OVERRIDE CAP_FSETID CAP_FOWNER CAP_MKNOD CAP_NET_RAW CAP_SETGID CAP_SETUID
	CAP_SETFCAP CAP_SETPCAP CAP_NET_BIND_SERVICE CAP_SYS_CHROOT CAP_KILL CAP_AUDIT_WRITE`)

// podRunner does a kubelet's work for the pods of the namespace "hpc": it runs them under runc, each in a network namespace on one
// bridge. It reports no status, and applies no seccomp profile. A shared /etc/hosts stands in for the cluster's DNS.
type podRunner struct {
	t       *testing.T
	api     *kubetest.Cluster
	dir     string
	rootfs  string
	env     []string // the image's
	started int
	running map[types.UID]*runcPod
}

// machineOf stands in for the scheduler.
func machineOf(pod *runcPod) string { return "machine-" + pod.Spec.Hostname }

type runcPod struct {
	corev1.Pod
	id      string // of the container
	dir     string
	address string
	exited  chan struct{}
}

func mustSucceed(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, output)
	}
	return string(output)
}

func (r *podRunner) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *podRunner) runc(args ...string) *exec.Cmd {
	return exec.Command("runc", append([]string{"--root", filepath.Join(r.dir, "runc")}, args...)...)
}

// sync starts the pods that are new at the API server, and stops those that are gone.
func (r *podRunner) sync() {
	pods := readReleaseObject[corev1.PodList](r.t, r.api, "pods").Items
	for uid, pod := range r.running {
		if !slices.ContainsFunc(pods, func(listed corev1.Pod) bool { return listed.UID == uid }) {
			r.terminate(pod)
			delete(r.running, uid)
		} else if pod.hasExited() && pod.Spec.RestartPolicy == corev1.RestartPolicyAlways { // a released node may exit first
			r.t.Fatalf("pod %s has exited", pod.Name)
		}
	}
	for _, pod := range pods {
		if r.running[pod.UID] == nil && r.hasSecrets(pod) {
			r.start(pod)
		}
	}
}

func (p *runcPod) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// hasSecrets is false between the creation of a compute pod and that of its token.
func (r *podRunner) hasSecrets(pod corev1.Pod) bool {
	for _, variable := range pod.Spec.Containers[0].Env {
		if variable.ValueFrom != nil && variable.ValueFrom.SecretKeyRef != nil {
			if _, err := r.api.Get(releaseObjects + "secrets/" + variable.ValueFrom.SecretKeyRef.Name); err != nil {
				return false
			}
		}
	}
	return true
}

func (r *podRunner) start(object corev1.Pod) {
	r.started++
	pod := &runcPod{Pod: object, id: "muster-test-" + rand.Text(), address: fmt.Sprint(podSubnet, r.started), exited: make(chan struct{})}
	pod.dir = filepath.Join(r.dir, string(pod.UID))
	r.check(os.Mkdir(pod.dir, 0o755))
	r.running[pod.UID] = pod
	r.connect(pod)
	for _, volume := range pod.Spec.Volumes {
		r.createVolume(pod, volume)
	}
	for _, container := range pod.Spec.InitContainers {
		r.writeBundle(pod, container)
		mustSucceed(r.t, r.runc("run", "--bundle", pod.dir, pod.id))
	}

	r.writeBundle(pod, pod.Spec.Containers[0])
	log, err := os.Create(filepath.Join(r.api.Dir, fmt.Sprintf("pod-%d-%s.log", r.started, pod.Name)))
	r.check(err)
	defer log.Close()
	cmd := r.runc("run", "--bundle", pod.dir, pod.id)
	cmd.Stdout, cmd.Stderr = log, log
	r.check(cmd.Start())
	go func() {
		defer close(pod.exited)
		_ = cmd.Wait() // sync reports an early exit
	}()
	r.t.Cleanup(func() {
		_ = r.runc("delete", "--force", pod.id).Run() // fails if the pod has ended
		<-pod.exited
	})
}

func (r *podRunner) terminate(pod *runcPod) {
	_ = r.runc("kill", pod.id, "TERM").Run() // fails if the pod has ended
	select {
	case <-pod.exited:
	case <-time.After(cluster.Slack(30 * time.Second)):
		r.t.Fatalf("pod %s does not end after SIGTERM", pod.Name)
	}
}

// connect gives the pod a network namespace, an address that no pod had before, and its DNS name.
func (r *podRunner) connect(pod *runcPod) {
	namespace := filepath.Join(pod.dir, "net")
	r.check(os.WriteFile(namespace, nil, 0o600))
	mustSucceed(r.t, exec.Command("unshare", "--net="+namespace, "true"))
	r.t.Cleanup(func() { r.check(syscall.Unmount(namespace, syscall.MNT_DETACH)) })
	cluster.IP(r.t, fmt.Sprintf("link add pod%d up master pods type veth peer name eth0 netns %s", r.started, namespace))
	configure := exec.Command("nsenter", "--net="+namespace, "ip", "-batch", "-")
	configure.Stdin = strings.NewReader("link set lo up\nlink set eth0 up\naddress add " + pod.address + "/24 dev eth0\nroute add default via " + podGateway + "\n")
	mustSucceed(r.t, configure)

	hosts := "127.0.0.1 localhost\n"
	for _, p := range r.running {
		hosts += fmt.Sprintf("%s %s.%s.hpc.svc.cluster.local %[2]s\n", p.address, p.Spec.Hostname, p.Spec.Subdomain)
	}
	r.check(os.WriteFile(filepath.Join(r.dir, "hosts"), []byte(hosts), 0o644))
}

func (r *podRunner) createVolume(pod *runcPod, volume corev1.Volume) {
	dir := filepath.Join(pod.dir, "volume-"+volume.Name)
	switch {
	case volume.PersistentVolumeClaim != nil:
		claim := filepath.Join(r.dir, "claim-"+volume.PersistentVolumeClaim.ClaimName)
		r.check(os.MkdirAll(claim, 0o755))
		r.check(os.Symlink(claim, dir))
	case volume.Projected != nil: // the API server adds this one for the service account
		r.check(os.Symlink(r.api.ServiceAccountDir(r.t, pod.Namespace, pod.Spec.ServiceAccountName), dir))
	case volume.EmptyDir != nil:
		r.check(os.Mkdir(dir, 0o777))
		r.check(os.Chmod(dir, 0o777))
	case volume.ConfigMap != nil:
		r.check(os.Mkdir(dir, 0o755))
		for key, text := range readReleaseObject[corev1.ConfigMap](r.t, r.api, "configmaps/"+volume.ConfigMap.Name).Data {
			r.check(os.WriteFile(filepath.Join(dir, key), []byte(text), os.FileMode(*volume.ConfigMap.DefaultMode)))
		}
	case volume.Secret != nil:
		r.check(os.Mkdir(dir, 0o755))
		for key, data := range readReleaseObject[corev1.Secret](r.t, r.api, "secrets/"+volume.Secret.SecretName).Data {
			if volume.Secret.Items == nil || slices.Contains(volume.Secret.Items, corev1.KeyToPath{Key: key, Path: key}) {
				r.check(os.WriteFile(filepath.Join(dir, key), data, os.FileMode(*volume.Secret.DefaultMode)))
			}
		}
	default:
		r.t.Fatalf("volume %s is of a kind that this test does not know", volume.Name)
	}
}

func (r *podRunner) resolveVariable(pod *runcPod, container corev1.Container, variable corev1.EnvVar) string {
	from := variable.ValueFrom
	switch {
	case from == nil:
		return variable.Value
	case from.FieldRef != nil && from.FieldRef.FieldPath == "spec.nodeName":
		return machineOf(pod)
	case from.SecretKeyRef != nil:
		return string(readReleaseObject[corev1.Secret](r.t, r.api, "secrets/"+from.SecretKeyRef.Name).Data[from.SecretKeyRef.Key])
	default:
		limit := container.Resources.Limits[corev1.ResourceName(strings.TrimPrefix(from.ResourceFieldRef.Resource, "limits."))]
		return fmt.Sprint(limit.MilliValue() / from.ResourceFieldRef.Divisor.MilliValue())
	}
}

func (r *podRunner) describeProcess(pod *runcPod, container corev1.Container) *specs.Process {
	process := &specs.Process{Cwd: "/", Args: slices.Concat(container.Command, container.Args)}
	process.Env = append(slices.Clone(r.env), "KUBERNETES_SERVICE_HOST="+podGateway, fmt.Sprint("KUBERNETES_SERVICE_PORT=", r.api.Address.Port()))
	for _, variable := range container.Env {
		value := r.resolveVariable(pod, container, variable)
		process.Env = append(process.Env, variable.Name+"="+value)
		for i, word := range process.Args {
			process.Args[i] = strings.ReplaceAll(word, "$("+variable.Name+")", value)
		}
	}
	capabilities := runtimeCapabilities
	if security := container.SecurityContext; security != nil {
		process.NoNewPrivileges = security.AllowPrivilegeEscalation != nil && !*security.AllowPrivilegeEscalation
		if security.Capabilities != nil && slices.Contains(security.Capabilities.Drop, "ALL") {
			capabilities = nil
		}
	}
	process.Capabilities = &specs.LinuxCapabilities{Bounding: capabilities, Effective: capabilities, Permitted: capabilities}
	return process
}

func (r *podRunner) writeBundle(pod *runcPod, container corev1.Container) {
	security := container.SecurityContext
	isReadOnly := security != nil && security.ReadOnlyRootFilesystem != nil && *security.ReadOnlyRootFilesystem
	spec := specs.Spec{
		Version:  "1.0.2",
		Hostname: pod.Spec.Hostname,
		Root:     &specs.Root{Path: r.mountRoot(pod, container), Readonly: isReadOnly},
		Process:  r.describeProcess(pod, container),
		Mounts: []specs.Mount{
			{Destination: "/etc/hosts", Type: "bind", Source: filepath.Join(r.dir, "hosts"), Options: []string{"bind"}},
			{Destination: "/proc", Type: "proc", Source: "proc"},
			{Destination: "/dev", Type: "tmpfs", Source: "tmpfs", Options: []string{"mode=755"}},
			{Destination: "/dev/pts", Type: "devpts", Source: "devpts", Options: []string{"newinstance", "ptmxmode=0666"}},
			{Destination: "/sys", Type: "sysfs", Source: "sysfs", Options: []string{"ro"}},
			{Destination: "/sys/fs/cgroup", Type: "cgroup", Source: "cgroup", Options: []string{"ro"}},
		},
		Linux: &specs.Linux{
			ReadonlyPaths: []string{"/proc/sys", "/proc/sysrq-trigger"},
			Namespaces: []specs.LinuxNamespace{
				{Type: specs.PIDNamespace}, {Type: specs.IPCNamespace}, {Type: specs.UTSNamespace}, {Type: specs.MountNamespace},
				{Type: specs.NetworkNamespace, Path: filepath.Join(pod.dir, "net")},
			},
		},
	}
	for _, mount := range container.VolumeMounts {
		options := []string{"rbind"}
		if mount.ReadOnly {
			options = append(options, "ro")
		}
		source := filepath.Join(pod.dir, "volume-"+mount.Name, mount.SubPath)
		spec.Mounts = append(spec.Mounts, specs.Mount{Destination: mount.MountPath, Type: "bind", Source: source, Options: options})
	}
	config, err := json.Marshal(spec)
	r.check(err)
	r.check(os.WriteFile(filepath.Join(pod.dir, "config.json"), config, 0o600))
}

func (r *podRunner) find(name string) *runcPod {
	for _, pod := range r.running {
		if pod.Name == name {
			return pod
		}
	}
	return nil
}

// waitReady waits until each pod passes the probes of its container.
func (r *podRunner) waitReady(names ...string) {
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: cluster.Slack(5 * time.Second)}
	for _, name := range names {
		kubetest.Eventually(r.t, name+" is ready", func() error {
			r.sync()
			pod := r.find(name)
			if pod == nil {
				return kubetest.ErrNotFound
			}
			container := pod.Spec.Containers[0]
			for _, probe := range []*corev1.Probe{container.LivenessProbe, container.ReadinessProbe} {
				response, err := client.Get(fmt.Sprintf("http://%s:%d%s", pod.address, probe.HTTPGet.Port.IntVal, probe.HTTPGet.Path))
				if err != nil {
					return err
				}
				response.Body.Close()
				if response.StatusCode != http.StatusOK {
					return fmt.Errorf("%s: %s", probe.HTTPGet.Path, response.Status)
				}
			}
			return nil
		})
	}
}

// execute is `kubectl exec`; the command must succeed.
func (r *podRunner) execute(name string, command ...string) string {
	r.t.Helper()
	return strings.TrimSpace(mustSucceed(r.t, r.runc(append([]string{"exec", r.find(name).id}, command...)...)))
}

// mountRoot gives a container a writable layer of its own over the image, so that it does not see other pods' sockets and locks.
func (r *podRunner) mountRoot(pod *runcPod, container corev1.Container) string {
	root := filepath.Join(pod.dir, "root-"+container.Name)
	for _, dir := range []string{root, root + ".upper", root + ".work"} {
		r.check(os.Mkdir(dir, 0o755))
	}
	r.check(syscall.Mount("overlay", root, "overlay", 0, fmt.Sprintf("lowerdir=%s,upperdir=%[2]s.upper,workdir=%[2]s.work", r.rootfs, root)))
	r.t.Cleanup(func() { r.check(syscall.Unmount(root, syscall.MNT_DETACH)) })
	return root
}
