package taskdefaults

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/node/environ"
)

func TestASubmissionKeepsItsValuesAndGainsTheNodes(t *testing.T) {
	for _, test := range []struct{ submitted, defaults, name, want string }{
		{"A=1", "NCCL_IB_HCA=mlx5", "NCCL_IB_HCA", "mlx5"},
		{"NCCL_IB_HCA=own", "NCCL_IB_HCA=mlx5", "NCCL_IB_HCA", "own"},
		{"NCCL_IB_HCA=", "NCCL_IB_HCA=mlx5", "NCCL_IB_HCA", ""},
		{"", "PATH=/conda:/bin", "PATH", "/conda:/bin"},
		{"PATH=/old PATH=/venv:/bin:/games", "PATH=/conda:/cuda:/bin:/mpi", "PATH", "/venv:/conda:/cuda:/bin:/games:/mpi"},
		{"PATH=/bin:/conda", "PATH=/conda:/bin", "PATH", "/bin:/conda"},
		{"LD_LIBRARY_PATH=", "LD_LIBRARY_PATH=/nvidia:", "LD_LIBRARY_PATH", "/nvidia"},
	} {
		merged := Apply(strings.Fields(test.submitted), strings.Fields(test.defaults))
		if got, _ := environ.Lookup(merged, test.name); got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}
