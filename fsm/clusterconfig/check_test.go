package clusterconfig

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestDefaultMPITypeIsChecked(t *testing.T) {
	if checkSiteSettings(&apiv1.Settings{MpiDefault: "pmix"}) != nil || checkSiteSettings(&apiv1.Settings{MpiDefault: "mpich"}) == nil {
		t.Error("mpi_default does not accept exactly the MPI types")
	}
}
