package sacctmgr

import (
	"context"
	"fmt"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/ops/version"
)

// showConfig prints the settings of accounting with Slurm's keys.
func (c *call) showConfig(ctx context.Context) int {
	if c.options.Has("json") {
		c.s.Errorf("show config has no JSON; use `muster cluster export`")
		return 1
	}
	settings, err := fetch.Settings(ctx, c.cluster, nil)
	if err != nil {
		return c.s.Fail(fetch.Error("sacctmgr", err))
	}
	enforce, private := "none", "none"
	if settings.GetEnforceAccounts() {
		enforce = "associations,limits,qos,safe"
	}
	if settings.GetPrivateJobs() {
		private = "jobs"
	}
	fmt.Fprintf(c.s.Stdout, "Configuration data as of %s\n", value.Stamp(c.s.Now(), ""))
	for _, setting := range [][2]string{
		{"AccountingStorageEnforce", enforce},
		{"AccountingStorageTRES", "cpu,mem,node,billing,gres/gpu"},
		{"AccountingStorageType", "accounting_storage/slurmdbd"}, // Scripts take any other name to mean that there is no accounting.
		{"ClusterName", c.cluster.ClusterName()},
		{"PrivateData", private},
		{"SLURM_VERSION", version.Slurm},
		{"TrackWCKey", "no"},
	} {
		fmt.Fprintf(c.s.Stdout, "%-24s = %s\n", setting[0], setting[1])
	}
	return 0
}

// unsupportedEntities have what to use instead in means.
var unsupportedEntities = []keyword{
	{name: "transactions", least: 3, means: "use `muster audit`"},
	{name: "txn", least: 2, means: "use `muster audit`"},
	{name: "reservations", least: 5, means: "use scontrol show reservation"},
	{name: "resources", least: 4, means: "licenses are in the cluster file; use scontrol show licenses"},
	{name: "runawayjobs", least: 2, means: "accounting and scheduling share one state, so there are none"},
	{name: "stats", least: 2, means: "use sdiag"},
	{name: "problems", least: 1, means: "inconsistent accounts are refused when they are changed, so there are none"},
	{name: "instances", least: 1, means: "Muster does not manage cloud nodes"},
	{name: "wckeys", least: 1, means: "use accounts, or the jobs' --comment"},
	{name: "federations", least: 1, means: "there is one cluster"},
}
