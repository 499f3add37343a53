package serve

import (
	"os"
	"regexp"
	"strconv"

	"github.com/muster-hpc/muster/ops/host/procstat"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	originUnknown = apiv1.CredentialOrigin_CREDENTIAL_ORIGIN_UNSPECIFIED
	originUser    = apiv1.CredentialOrigin_CREDENTIAL_ORIGIN_USER
	originJob     = apiv1.CredentialOrigin_CREDENTIAL_ORIGIN_JOB

	// supervisorName is "muster-supervisor" as the kernel shortens it.
	supervisorName = "muster-supervis"
	// maxAncestors bounds the files read for one token. A login shell has fewer than ten ancestors.
	maxAncestors = 64
)

// jobCgroup matches the groups that package cgroup makes, in /proc/PID/cgroup.
var jobCgroup = regexp.MustCompile(`/muster/[^/\n]+/job_\d+\.\d+`)

// originOfProcess says whether a process belongs to a job: it is in a job's cgroup, or it descends from a supervisor. A supervisor
// is a subreaper, so a task's orphans remain its descendants.
//
// Controllers treat an unknown origin as that of a job, so a process gains nothing by exiting before it is looked at.
func originOfProcess(pid int) apiv1.CredentialOrigin {
	groups, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup") // without cgroups the ancestors decide
	if jobCgroup.Match(groups) {
		return originJob
	}
	for range maxAncestors {
		process, err := procstat.Read(pid)
		switch {
		case err != nil || process.Exited():
			return originUnknown
		case process.Name == supervisorName:
			return originJob
		case process.Parent <= 1:
			return originUser
		}
		pid = process.Parent
	}
	return originUnknown
}
