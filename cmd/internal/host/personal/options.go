package personal

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/muster-hpc/muster/cmd/internal/config/clusterfile"
	"github.com/muster-hpc/muster/cmd/internal/host/hostsetup"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Options are those of `muster start`.
type Options struct {
	// Dir is the run directory; empty means one in the working directory that is named after the job.
	Dir string
	// ClusterFile configures a new cluster.
	ClusterFile string
	// Notice is the time before the allocation's limit at which jobs are told to save.
	Notice time.Duration
	// MaxWait is how long the allocation is kept for a script's job that does not run.
	MaxWait time.Duration
	// Ports is the range LOW-HIGH in which the daemons listen; empty means the default range.
	Ports string
	// Sbatch are the options, the script and its arguments; none for a cluster without a job.
	Sbatch []string
	// IsInteractive starts a shell in place of a script.
	IsInteractive bool
	// Submission is the file with which Submit lets the run continue in another allocation, or empty.
	Submission string
}

// ExpandDir replaces %a in a run directory by the index of the allocation in its job array.
func ExpandDir(dir string) string {
	return strings.ReplaceAll(dir, "%a", cmp.Or(os.Getenv("SLURM_ARRAY_TASK_ID"), "%a"))
}

// defaultDir gives each element of an outer job array a directory of its own.
func defaultDir(spec *apiv1.JobSpec) string {
	return filepath.Join(nameDir(spec), os.Getenv("SLURM_ARRAY_TASK_ID"))
}

func nameDir(spec *apiv1.JobSpec) string {
	name := filepath.Base(cmp.Or(spec.GetName(), "cluster"))
	return strings.TrimSuffix(name, filepath.Ext(name)) + ".muster"
}

func readConfiguration(path string) ([]byte, error) {
	configuration := hostsetup.DefaultConfiguration(clusterName)
	configuration.Partitions[0].AutoResume = true
	if path != "" {
		file, err := clusterfile.Load(path, os.Stdin)
		if err != nil {
			return nil, err
		}
		if configuration, err = file.Configuration(configuration); err != nil {
			return nil, err
		}
		configuration.ClusterName = clusterName
	}
	return protojson.Marshal(hostsetup.WithCallerAsAdmin(configuration))
}
