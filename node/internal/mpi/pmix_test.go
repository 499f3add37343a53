package mpi

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestTheDefaultTypeAppliesToStepsThatNameNone(t *testing.T) {
	secret := []string{secretVariable + "=0123456789abcdef"}
	for _, c := range []struct {
		name, setting, asked string
		environment          []string
		wantPMI, wantPMIx    bool
	}{
		{name: "no setting", environment: secret, wantPMI: true, wantPMIx: true},
		{name: "an srun that sends no secret"},
		{name: "the site's pmi2", setting: "pmi2", environment: secret, wantPMI: true},
		{name: "the site's none", setting: "none", environment: secret},
		{name: "the step's none", asked: "none", environment: secret},
		{name: "the step's pmix", setting: "none", asked: "pmix", environment: secret, wantPMI: true, wantPMIx: true},
	} {
		manager, err := Plan(Request{
			Order: mpiOrder(0, []uint32{1, 1}, 0), Options: &apiv1.TaskOptions{Mpi: c.asked}, Environment: c.environment,
			Default: DefaultType(&apiv1.Settings{MpiDefault: c.setting}),
		})
		wantOnDemand := c.wantPMI && c.asked == ""
		if err != nil || (manager != nil) != c.wantPMI || (manager.GetPmix() != nil) != c.wantPMIx || manager.GetOnDemand() != wantOnDemand {
			t.Errorf("%s: %v, %v", c.name, manager, err)
		}
	}
}
