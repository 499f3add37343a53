package personal

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/outer"
)

const (
	// inheritedVariable names the variables that a member has only from the coordinator. Its others come from the
	// site's plugins and task prolog.
	inheritedVariable = "MUSTER_INHERITED_VARIABLES"
	// nodeValuePrefix begins the copy of a variable by which agents tell another node's value from one that the user has set.
	nodeValuePrefix = "MUSTER_NODE_VALUE_"
)

var (
	// stepInputs are for the site's plugins and prolog, which see only the members' step.
	stepInputs = variableSet{"SLURM_NETWORK", "SLURM_SPANK_*", "SLURM_ARRAY_*"}
	// stepEchoes are set by the options of that step, or by Muster.
	stepEchoes = variableSet{"SLURM_*_BIND*", "SLURM_MPI_TYPE", "SLURM_KILL_BAD_EXIT", "SLURM_OVERLAP", "SLURM_WHOLE",
		"SLURM_TIME_FORMAT", "MUSTER_*", "BASH_ENV", "PWD"}
)

func isSiteVariable(name string) bool { return !isOuterVariable(name) && !stepEchoes.has(name) }

// markNodeValue says that this process's value of a variable holds for its node only.
func markNodeValue(name string) {
	if value, isSet := os.LookupEnv(name); isSet {
		_ = os.Setenv(nodeValuePrefix+name, value) // What the environment holds is valid.
	}
}

// stepEnvironment completes the environment of the members' srun. The coordinator has been through the site's prolog too, so
// only a task that inherits nothing shows which of its variables are the site's.
func (a allocation) stepEnvironment(ctx context.Context, environment []string) []string {
	output, err := askSlurm(ctx, "srun", "--jobid="+a.job, "--job-name=muster-env", "--nodes=1", "--ntasks=1", "--ntasks-per-node=1",
		"--overlap", "--mem=0", "--gres=none", "--mpi=none", "--input=none", "--export=NONE", "/usr/bin/env")
	if err != nil {
		say("variables that the site sets on each node may have this node's values everywhere: %v", err)
	}
	var fromSite, inherited []string
	for line := range strings.Lines(output) {
		if name := variableName(line); isSiteVariable(name) {
			fromSite = append(fromSite, name)
			markNodeValue(name)
		}
	}
	for _, entry := range environment {
		if name := variableName(entry); !slices.Contains(fromSite, name) {
			inherited = append(inherited, name)
		}
	}
	inputs := environmentWithout(func(name string) bool { return !stepInputs.has(name) })
	return slices.Concat(environment, inputs, []string{inheritedVariable + "=" + strings.Join(inherited, ",")})
}

// markTaskVariables returns the names of a member's variables that every task on its node gets, even with --export=NONE.
func markTaskVariables() []string {
	names := []string{"SLURM_CONF", "BASH_ENV", "MUSTER_SITE_BASH_ENV", outer.Variable}
	inherited := strings.Split(os.Getenv(inheritedVariable), ",")
	for _, entry := range os.Environ() {
		if name := variableName(entry); name == "PATH" || isSiteVariable(name) && !slices.Contains(inherited, name) {
			markNodeValue(name)
			names = append(names, name, nodeValuePrefix+name)
		}
	}
	return names
}
