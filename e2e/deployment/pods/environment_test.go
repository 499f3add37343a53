package pods

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
)

func TestAPodPassesOnWhatItsJobsNeed(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "cluster_name: lab\n", "c0")
	r.startControllers()
	c0 := r.controllers[0]
	node := r.newNodePod("n1", r.createNodeToken())
	node.Env = append(node.Env, "MUSTER_IMAGE_VARIABLES=CUDA_HOME", "MUSTER_POD_VARIABLES=NCCL_IB_HCA,-PASSWORD",
		"CUDA_HOME=/cuda", "NCCL_IB_HCA=mlx5", "LD_LIBRARY_PATH=/driver", "PASSWORD=hunter2", "INJECTED=hunter2")
	node.start()
	r.awaitReady(node)

	t.Log("Tasks get the variables of image and pod as defaults, and no others.")
	const show = " --mem=10 printenv CUDA_HOME NCCL_IB_HCA LD_LIBRARY_PATH | xargs"
	for srun, want := range map[string]string{
		"srun": "/cuda mlx5 /driver",
		"NCCL_IB_HCA=own LD_LIBRARY_PATH=/own srun": "/cuda own /own:/driver",
	} {
		if got := c0.MustAs(hosts.OrdinaryUser, srun+show); got != want {
			t.Errorf("%s: got %q, want %q", srun, got, want)
		}
	}
	if all := c0.MustAs(hosts.OrdinaryUser, "srun --mem=10 env"); strings.Contains(all, "hunter2") || strings.Contains(all, "MUSTER_CPU_LIMIT") {
		t.Errorf("a task has variables of the agent:\n%s", all)
	}

	t.Log("The node says that it could not raise the limit on locked memory.")
	if shown := c0.Must("muster nodes show n1"); !strings.Contains(shown, "can lock only 64 KiB") || !strings.Contains(shown, "SYS_RESOURCE") {
		t.Errorf("the node does not name the limit and its remedy:\n%s", shown)
	}
}

func TestJobsInAPodGetEnoughOpenFiles(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "cluster_name: lab\n", "c0")
	r.startControllers()
	c0 := r.controllers[0]
	for _, test := range []struct {
		node, hardLimit string
		isReported      bool
	}{{"n1", "16384", false}, {"n2", "2048", true}} {
		node := r.newNodePod(test.node, r.createNodeToken())
		node.limits = "ulimit -Sn 1024 && ulimit -Hn " + test.hardLimit
		node.start()
		r.awaitReady(node)
		if got := c0.MustAs(hosts.OrdinaryUser, "srun --mem=10 -w "+test.node+" sh -c 'ulimit -Sn'"); got != test.hardLimit {
			t.Errorf("a task may open %s files under a hard limit of %s", got, test.hardLimit)
		}
		if shown := c0.Must("muster nodes show " + test.node); strings.Contains(shown, "tasks can open only") != test.isReported {
			t.Errorf("a hard limit of %s must be reported: %v\n%s", test.hardLimit, test.isReported, shown)
		}
	}
}
