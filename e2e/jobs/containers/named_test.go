package containers

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
	"github.com/muster-hpc/muster/node/run/container/oci"
)

func removeNamed(t *testing.T, s *site, user *account) {
	image := s.squash(t, markedRoot(t, "listed"), "listed.sqsh")
	const (
		create = "srun -Q -w n1 --container-image=$1 --container-name=x:create true"
		list   = "srun -Q -w n1 muster containers list"
		remove = "srun -Q -w n1 muster containers remove x"
	)
	user.must(create, image)
	user.fails("muster containers remove x", create, image)
	user.prints("n1 x global idle "+image, list+` | awk '$2 == "x" { print $1, $2, $3, $4, $NF }'`)
	stranger := s.newAccount(t)
	stranger.prints("[]", list+" --json")
	stranger.fails("you have no container x on n1", remove)
	user.fails("srun -w NODE", "muster containers list")
	user.fails("srun --no-container", "srun -Q -w n1 --container-name=x muster containers remove x")

	job := user.must("sbatch --parsable -w n1 -o named.out --container-name=x --wrap 'echo ready; sleep 600'")
	user.waitFor("ready", "cat named.out")
	user.fails("is running on n1", "srun -Q --overlap --no-container --jobid=$1 muster containers remove x", job)
	user.must("scancel $1", job)
	user.waitFor("removed", remove+" && echo removed")
	user.must(create, image)
}

func TestASiteEndsNamedContainersWithTheirJob(t *testing.T) {
	if err := oci.Check(""); err != nil {
		t.Skipf("this machine runs no containers: %v", err)
	}
	site := hosts.OnLoopback(t)
	node := site.Host("n1")
	node.Env = []string{"IMAGE=" + markedRoot(t, "image"), "ENROOT_SYSCONF_PATH=" + site.Shared}
	node.Must("echo ENROOT_ROOTFS_WRITABLE yes >enroot.conf")
	node.Init("--agent-option container-scope=job")
	const create = "srun -Q --container-image=$IMAGE --container-name=x:create"
	node.Must(`sbatch -o first.out --wrap '` + create + ` sh -c "echo changed >/mark"; touch created
		until [ -e go ]; do sleep 0.1; done
		srun -Q --container-name=x cat /mark; muster containers list; touch done'`)
	exists := func(name string) func() bool {
		return func() bool { _, err := os.Stat(filepath.Join(site.Shared, name)); return err == nil }
	}
	site.Eventually("the first job has its container", exists("created"))

	// Neither the end of another job nor a restart of the agent removes it.
	if mark := node.Must(create + " cat /mark"); mark != "image" {
		t.Errorf("another job's container of the same name has %q", mark)
	}
	node.Must("muster host stop && muster host start && srun true && touch go")
	site.Eventually("the first job has used its container", exists("done"))
	if output := strings.Join(strings.Fields(node.Must("cat first.out")), " "); !strings.HasPrefix(output, "changed") || !strings.Contains(output, "n1 x job idle") {
		t.Errorf("the first job printed %q", output)
	}
	site.Eventually("no container is left", func() bool { return node.Must("ls "+node.Layout.AgentDir()+"/job-containers") == "" })
}
