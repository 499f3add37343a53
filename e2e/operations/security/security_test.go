package security

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
)

const page = "docs/operator/security.md"

// startSite returns a cluster of the controller c1 and the given compute nodes, which are not trusted.
func startSite(t *testing.T, initFlags string, nodes ...string) *hosts.Site {
	site := hosts.OnLoopback(t)
	c1 := site.Host("c1")
	c1.Init(initFlags)
	token := c1.Must("muster join-token create")
	for _, name := range nodes {
		site.Host(name).Must("muster join " + token)
	}
	return site
}

func wantRefusal(t *testing.T, host *hosts.Host, command, cause string) {
	t.Helper()
	if outcome := host.Run(command); outcome.Code == 0 || !strings.Contains(outcome.Stderr, cause) {
		t.Errorf("%s on %s: got %+v, want %q", command, host.Name, outcome, cause)
	}
}

func TestTheSecurityPage(t *testing.T) {
	site := startSite(t, "--no-jobs", "n1")
	c1, n1 := site.Host("c1"), site.Host("n1")
	site.RunPage(page, "Join tokens", "Trusted hosts")

	c1.Must("muster hosts require-trust off && muster hosts untrust login1")
	n1.Must("muster join-token list")
	wantRefusal(t, n1, "muster hosts require-trust on", "this would lock you out")
	site.RunPage(page, "Require trust in an existing cluster")
	wantRefusal(t, n1, "muster join-token list", "host n1 is not trusted")

	site.Follow(hosts.Page{Path: page, Sections: []string{"Remove or re-image a host"}, Before: func(host *hosts.Host, command string) {
		if strings.HasPrefix(command, "muster join ") {
			host.Wipe()
		}
	}})
	if got := c1.Must("srun -w n1 printenv SLURMD_NODENAME"); got != "n1" {
		t.Errorf("the re-imaged node ran %q", got)
	}
}

func TestAnAdminsJobWorksOnUntrustedNodesButReachesNoFurther(t *testing.T) {
	site := startSite(t, "", "n1", "n2")
	c1 := site.Host("c1")
	wantRefusal(t, site.Host("n1"), "sbatch --wrap true", "host n1 is not trusted")

	c1.Must(`sbatch --wait -w n1,n2 -N2 -o own.out --wrap 'echo fed | srun cat && muster output set a=1 && ! sbatch --wrap true'`)
	if output := c1.Must("cat own.out"); strings.Count(output, "fed\n") != 2 || !strings.Contains(output, "is not trusted") {
		t.Errorf("the job on untrusted nodes wrote %q", output)
	}

	job := c1.Must(`sbatch --parsable -w c1,n1 -N2 -o mixed.out --wrap 'sleep 1000'`)
	site.Eventually("the job runs", func() bool { return c1.Must("squeue -h -o %T -j "+job) == "RUNNING" })
	c1.Must("srun --overlap --jobid " + job + " true")
	wantRefusal(t, site.Host("n1"), "srun --overlap --jobid "+job+" true", "also has the trusted node c1")
	wantRefusal(t, site.Host("n2"), "scancel "+job, "host n2 is not trusted")
	// The agents decide these.
	wantRefusal(t, site.Host("n1"), "sbcast --jobid "+job+" own.out "+site.Shared+"/copy", "on the trusted node c1")
	wantRefusal(t, site.Host("n2"), "muster logs "+job, "host n2 is not trusted")
}
