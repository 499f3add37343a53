package pods

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/ops/pki"
)

// release is what the chart installs: secrets, a cluster file and controllers.
type release struct {
	t           *testing.T
	site        *hosts.Site
	controllers []*pod
	// controllerNames is the value of --controllers.
	controllerNames string
}

// newRelease starts no pod.
func newRelease(t *testing.T, clusterFile string, controllerNames ...string) *release {
	r := &release{t: t, site: hosts.InNamespaces(t), controllerNames: strings.Join(controllerNames, ",")}
	ca, err := pki.NewCA("lab")
	must(t, err)
	key, err := ca.KeyPEM()
	must(t, err)
	loginSeed := rand.Text() + rand.Text()
	r.write("controller-secrets/ca.crt", string(ca.PEM()))
	r.write("controller-secrets/ca.key", string(key))
	r.write("controller-secrets/controller-seed", rand.Text()+rand.Text())
	r.write("controller-secrets/login-seed", loginSeed)
	r.write("login-secrets/ca.crt", string(ca.PEM()))
	r.write("login-secrets/login-seed", loginSeed+"\n")
	r.write("cluster.yaml", clusterFile)
	for _, name := range controllerNames {
		r.controllers = append(r.controllers, r.newPod(name, fmt.Sprintf(
			"controller --controllers %s --secrets %s --cluster-file %s --controller-option timing=development",
			r.controllerNames, r.path("controller-secrets"), r.path("cluster.yaml"))))
	}
	return r
}

func (r *release) path(name string) string { return filepath.Join(r.site.Dir, name) }

func (r *release) write(name, content string) {
	must(r.t, os.MkdirAll(filepath.Dir(r.path(name)), 0o700))
	must(r.t, atomicfile.Write(r.path(name), []byte(content), 0o700))
}

// readShared returns "" for a missing file.
func (r *release) readShared(name string) string {
	content, _ := os.ReadFile(filepath.Join(r.site.Shared, name))
	return string(content)
}

func (r *release) newPod(name, arguments string) *pod {
	return &pod{Host: r.site.Host(name), release: r, arguments: arguments, limits: "ulimit -l 64"}
}

func (r *release) newLoginPod(name string) *pod {
	return r.newPod(name, fmt.Sprintf("login --controllers %s --secrets %s", r.controllerNames, r.path("login-secrets")))
}

// newNodePod gives the pod 3.5 CPUs and 1 GiB.
func (r *release) newNodePod(name, token string) *pod {
	p := r.newPod(name, "node --grace-period 10m")
	p.Env = []string{"MUSTER_JOIN_TOKEN=" + token, "MUSTER_CPU_LIMIT=3500", "MUSTER_MEMORY_LIMIT=1024"}
	return p
}

func (r *release) startControllers() {
	for _, c := range r.controllers {
		c.start()
	}
	r.awaitReady(r.controllers...)
}

func (r *release) awaitReady(pods ...*pod) {
	r.t.Helper()
	for _, p := range pods {
		r.site.Eventually(p.Name+" is ready", func() bool {
			if p.hasExited() {
				r.t.Fatalf("%s has exited:\n%s", p.Name, p.log())
			}
			return p.probe("readyz")
		})
	}
}

// pod runs `muster host run` on a host.
type pod struct {
	*hosts.Host
	release   *release
	arguments string
	// limits is the command that sets the container's resource limits.
	limits  string
	command *exec.Cmd
	exited  chan struct{}
}

// withoutPrivileges leaves root the capabilities that container runtimes give by default.
const withoutPrivileges = "setpriv --bounding-set=-all,+chown,+dac_override,+fowner,+fsetid,+kill,+setgid,+setuid,+setpcap,+net_bind_service,+sys_chroot"

func (p *pod) logPath() string { return p.release.path(p.Name + ".log") }

// log returns what the pod has logged since its last start.
func (p *pod) log() string {
	text, _ := os.ReadFile(p.logPath())
	return string(text)
}

func (p *pod) start() {
	t := p.release.t
	p.Boot()
	p.Must("mkdir -p " + p.Layout.RunDir() + " && chmod 777 " + p.Layout.RunDir()) // as an emptyDir
	log, err := os.Create(p.logPath())
	must(t, err)
	defer log.Close()
	command := p.Command(context.Background(), "", p.limits+"; exec unshare --pid --fork --mount-proc "+withoutPrivileges+" muster host run "+p.arguments)
	command.Stdout, command.Stderr = log, log
	must(t, command.Start())
	exited := make(chan struct{})
	p.command, p.exited = command, exited
	go func() {
		_ = command.Wait() // exitCode reports it
		close(exited)
	}()
}

func (p *pod) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// exitCode waits for the pod's end.
func (p *pod) exitCode() int {
	p.release.t.Helper()
	p.release.site.Eventually(p.Name+" exits", p.hasExited)
	return p.command.ProcessState.ExitCode()
}

// processes returns the processes below the pod's command, parents first.
func (p *pod) processes() []procstat.Stat {
	all, err := procstat.All()
	must(p.release.t, err)
	tree := []procstat.Stat{{PID: p.command.Process.Pid}}
	for i := 0; i < len(tree); i++ {
		for _, process := range all {
			if process.Parent == tree[i].PID {
				tree = append(tree, process)
			}
		}
	}
	return tree[1:]
}

// findProcess returns the topmost process with a name; "muster" is process 1.
func (p *pod) findProcess(name string) (procstat.Stat, bool) {
	processes := p.processes()
	i := slices.IndexFunc(processes, func(process procstat.Stat) bool { return process.Name == name })
	if i < 0 {
		return procstat.Stat{}, false
	}
	return processes[i], true
}

func (p *pod) signal(name string, signal syscall.Signal) {
	t := p.release.t
	t.Helper()
	process, found := p.findProcess(name)
	if !found {
		t.Fatalf("%s has no process %s:\n%s", p.Name, name, p.log())
	}
	must(t, syscall.Kill(process.PID, signal))
}

// terminate stops the pod as the kubelet does.
func (p *pod) terminate() {
	p.release.t.Helper()
	p.signal("muster", syscall.SIGTERM)
	if code := p.exitCode(); code != 0 {
		p.release.t.Fatalf("%s exited with %d after SIGTERM:\n%s", p.Name, code, p.log())
	}
}

func (p *pod) probe(path string) bool {
	answer := p.Run(`exec 3<>/dev/tcp/127.0.0.1/7810 && printf 'GET /` + path + ` HTTP/1.0\r\n\r\n' >&3 && cat <&3`)
	return strings.HasPrefix(answer.Stdout, "HTTP/1.0 200")
}

func (p *pod) awaitLog(text string) {
	p.release.t.Helper()
	p.release.site.Eventually(p.Name+" logs "+text, func() bool { return strings.Contains(p.log(), text) })
}

// clusterID is empty for a controller that has never been a member.
func (p *pod) clusterID() string {
	var marker struct {
		ClusterID string `json:"cluster_id"`
	}
	if text, err := os.ReadFile(filepath.Join(p.Layout.ControllerDir(), "tls", "cluster.json")); err == nil {
		must(p.release.t, json.Unmarshal(text, &marker))
	}
	return marker.ClusterID
}

func (p *pod) awaitClusterID() string {
	p.release.site.Eventually(p.Name+" has a cluster", func() bool { return p.clusterID() != "" })
	return p.clusterID()
}

func (p *pod) mustPrint(line, want string) {
	p.release.t.Helper()
	if got := p.Must(line); got != want {
		p.release.t.Errorf("%s# %s\n%s\nwant:\n%s", p.Name, line, got, want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
