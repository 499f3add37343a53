package pods

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
)

type rendered struct {
	Scripts struct{ Value map[string]string } `json:"startup_scripts"`
	Helm    struct{ Value string }            `json:"helm_values"`
	state   string
}

// applyModule runs `tofu apply` on a copy of the module.
func applyModule(t *testing.T, variables string) (out rendered, _ error) {
	tofu := filepath.Join(cmp.Or(os.Getenv("MUSTER_FRAMEWORKS"), "/opt/muster-frameworks"), "tofu/bin/tofu")
	if _, err := os.Stat(tofu); err != nil {
		t.Skip("run .ci/install-frameworks tofu")
	}
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("../../../ops/deploy/terraform")))
	must(t, os.WriteFile(filepath.Join(dir, "terraform.tfvars"), []byte(variables), 0o600))
	shell := exec.Command("sh", "-ec", `$0 fmt -check -diff *.tf; $0 init -no-color; $0 apply -auto-approve -no-color; $0 output -json >outputs`, tofu)
	shell.Dir = dir
	if output, err := shell.CombinedOutput(); err != nil {
		return out, fmt.Errorf("%w: %s", err, output)
	}
	outputs, err := os.ReadFile(filepath.Join(dir, "outputs"))
	must(t, err)
	state, err := os.ReadFile(filepath.Join(dir, "terraform.tfstate"))
	must(t, err)
	out.state = string(state)
	return out, json.Unmarshal(outputs, &out)
}

func TestTerraformsScriptsFormAClusterThatRunsAJob(t *testing.T) {
	r := newRelease(t, "", "c1", "c2", "c3")
	r.write("controller-secrets/node-seed", rand.Text()+rand.Text())
	out, err := applyModule(t, fmt.Sprintf(`cluster_name = "lab"
		configuration = "licenses: [{name: cad, count: 2}]"
		machines = { controllers = ["c1", "c2", "c3"], fetch_secret = "cat %s/$1"
			controller_options = { timing = "development" }, agent_options = { cgroups = "off", profile = "note=it's $HOME" } }`, r.path("controller-secrets")))
	must(t, err)
	for role, script := range out.Scripts.Value {
		r.write(role+".sh", script)
	}
	c1, n1, login := r.site.Host("c1"), r.site.Host("n1"), r.site.Host("login1")
	for _, name := range []string{"n1", "n2"} { // before the controllers
		r.site.Host(name).Must("setsid -f " + r.path("node.sh") + " >" + r.path(name+".log") + " 2>&1")
	}
	login.Must(r.path("login.sh"))
	for _, name := range []string{"c3", "c2", "c1", "c1"} {
		r.site.Host(name).Must(r.path("controller.sh"))
	}
	r.site.Eventually("both nodes are idle", func() bool { return login.Run("MUSTER_TIMEOUT=2s sinfo -h -t idle -o %N").Stdout == "n[1-2]\n" })
	r.site.Eventually("three controllers vote", func() bool { return strings.Count(c1.Must("muster cluster members --json"), `"voter": true`) == 3 })
	if got := login.MustAs("alice", "srun -N2 -L cad hostname | sort | xargs"); got != "n1 n2" {
		t.Errorf("the job printed %q", got)
	}
	if got := n1.Must(r.path("node.sh") + ` >/dev/null; cd $MUSTER_ROOT/etc; ls muster-secrets; grep -c "it.*s .HOME" muster/agent.yaml`); got != "ca.crt\n1" {
		t.Errorf("the node's secrets, and the count of its option: %q", got)
	}
}

func TestTerraformRendersValuesForTheChartAndGivesEachRoleOnlyItsSecrets(t *testing.T) {
	const machines = "cluster_name = \"lab\"\nmachines = { controllers = [\"c1\"] }\n"
	if _, err := applyModule(t, machines); err == nil || !strings.Contains(err.Error(), "either machines.fetch_secret or secrets") {
		t.Errorf("without secrets: %v", err)
	}
	out, err := applyModule(t, machines+`secrets = { ca_crt = "crt", ca_key = "key", controller_seed = "con", login_seed = "log", node_seed = "nod" }
		kubernetes = { image = "muster:1", shared_claim = "homes", topology = true, ssh_service = "LoadBalancer", users = [{ name = "alice", uid = 1000, ssh_keys = ["ssh-ed25519 AAAA"] }]
			pools = { gpu = { max_nodes = 4, cpus = 92, memory = "900Gi", gpus = 8 }, cpu = { max_nodes = 1, cpus = 1, memory = "1Gi" } } }`)
	must(t, err)
	for role, want := range map[string]string{"controller": "crt key con log nod", "node": "crt nod", "login": "crt log"} {
		for secret, encoded := range map[string]string{"crt": "'Y3J0'", "key": "'a2V5'", "con": "'Y29u'", "log": "'bG9n'", "nod": "'bm9k'"} {
			if strings.Contains(out.Scripts.Value[role], encoded) != strings.Contains(want, secret) || !strings.Contains(out.state, encoded) {
				t.Errorf("the script of a %s must have just %s, and the state all; wrong for %s", role, want, secret)
			}
		}
	}
	helm := exec.Command(kubetest.Program(t, "helm"), "template", "lab", "../../../ops/deploy/helm/muster", "--values=-")
	helm.Stdin = strings.NewReader(out.Helm.Value)
	manifests, err := helm.CombinedOutput()
	for _, want := range []string{"type: LoadBalancer", "keys-alice: \"ssh-ed25519 AAAA", "kind: ClusterRole", `nvidia.com/gpu: "8"`} {
		if err != nil || !strings.Contains(string(manifests), want) {
			t.Errorf("the manifests lack %q: %v\n%.500s", want, err, manifests)
		}
	}
}

func TestAControllersScriptWithAThousandUsersFitsEC2sUserData(t *testing.T) {
	var users string
	for range 1000 {
		users += "u" + strings.ToLower(rand.Text()[:7]) + ", "
	}
	out, err := applyModule(t, fmt.Sprintf(`cluster_name = "lab"
		configuration = "accounts: [{name: lab, users: [%s]}]"
		machines = { controllers = ["c1"], fetch_secret = "cat $1" }`, users))
	must(t, err)
	if size := len(out.Scripts.Value["controller"]); size == 0 || size > 16<<10 {
		t.Errorf("the script has %d bytes", size)
	}
}
