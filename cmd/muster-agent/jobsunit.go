package main

import (
	"fmt"
	"os"
	"sync"

	"github.com/muster-hpc/muster/node/run/cgroup"
)

// jobsUnitVariable names the systemd unit for jobs, supervisors and the lease keeper. muster-agent.service sets it.
const jobsUnitVariable = "MUSTER_JOBS_UNIT"

// openJobsUnit returns the unit for jobs, or nil if there is none. A lease keeper finds it by running in it.
var openJobsUnit = sync.OnceValues(func() (*cgroup.Unit, error) {
	name := os.Getenv(jobsUnitVariable)
	if name == "" {
		return cgroup.Detection{}.EnclosingUnit()
	}
	unit, err := cgroup.Detection{}.OpenUnit(name)
	if err != nil {
		return nil, fmt.Errorf("jobs do not run in the systemd unit %s: %w", name, err)
	}
	return unit, nil
})

// jobsUnit is openJobsUnit for callers that leave its error to hostLimitations.
func jobsUnit() *cgroup.Unit {
	unit, _ := openJobsUnit()
	return unit
}
