package record

import apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

// limitNames are Slurm's reasons for the limits of one kind, in the order of apiv1.Obstacle_Resource. Slurm lacks those that are empty.
type limitNames [apiv1.Obstacle_RESOURCE_CPU_TIME + 1]string

var (
	accountLimits = map[apiv1.Obstacle_Kind]limitNames{
		apiv1.Obstacle_KIND_TOTAL_LIMIT: {1: "AssocGrpJobsLimit", "AssocGrpNodeLimit", "AssocGrpCpuLimit", "AssocGrpGRES", "AssocGrpMemLimit", "",
			"AssocGrpGRESMinutes", "AssocGrpCPUMinutesLimit"},
		apiv1.Obstacle_KIND_USER_LIMIT: {1: "AssocMaxJobsLimit", "AssocGrpNodeLimit", "AssocGrpCpuLimit", "AssocGrpGRES", "AssocGrpMemLimit", "",
			"AssocGrpGRESMinutes", "AssocGrpCPUMinutesLimit"},
		apiv1.Obstacle_KIND_JOB_LIMIT: {2: "AssocMaxNodePerJobLimit", "AssocMaxCpuPerJobLimit", "AssocMaxGRESPerJob"},
	}
	qosLimits = map[apiv1.Obstacle_Kind]limitNames{
		apiv1.Obstacle_KIND_TOTAL_LIMIT: {1: "QOSGrpJobsLimit", "QOSGrpNodeLimit", "QOSGrpCpuLimit", "QOSGrpGRES", "QOSGrpMemLimit", "",
			"QOSGrpGRESMinutes", "QOSGrpCPUMinutesLimit"},
		apiv1.Obstacle_KIND_USER_LIMIT: {1: "QOSMaxJobsPerUserLimit", "QOSMaxNodePerUserLimit", "QOSMaxCpuPerUserLimit", "QOSMaxGRESPerUser",
			"QOSMaxMemoryPerUser"},
		apiv1.Obstacle_KIND_ACCOUNT_LIMIT: {1: "MaxJobsPerAccount", "MaxNodePerAccount", "MaxCpuPerAccount", "MaxGRESPerAccount", "MaxMemoryPerAccount"},
		apiv1.Obstacle_KIND_JOB_LIMIT:     {2: "QOSMaxNodePerJobLimit", "QOSMaxCpuPerJobLimit", "QOSMaxGRESPerJob"},
	}
)

// limitReason names the limit of an account or QOS that a job waits for; empty if the job waits for none, or the limit is not known.
func limitReason(status *apiv1.JobStatus) string {
	kind, resource := status.GetObstacle().GetKind(), status.GetObstacle().GetResource()
	if resource > apiv1.Obstacle_RESOURCE_CPU_TIME { // of a later release
		return ""
	}
	if status.GetReason() == apiv1.WaitReason_WAIT_REASON_QOS_LIMIT {
		return qosLimits[kind][resource]
	}
	return accountLimits[kind][resource]
}
