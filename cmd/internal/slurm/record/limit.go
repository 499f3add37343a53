package record

import (
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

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
	kind, resource := obstacleOf(status)
	if resource > apiv1.Obstacle_RESOURCE_CPU_TIME { // of a later release
		return ""
	}
	if status.GetReason() == apiv1.WaitReason_WAIT_REASON_QOS_LIMIT {
		return qosLimits[kind][resource]
	}
	return accountLimits[kind][resource]
}

// obstacleOf returns the codes that refine a pending reason. Below feature level 9 none are stored, and they are read from the message.
func obstacleOf(status *apiv1.JobStatus) (apiv1.Obstacle_Kind, apiv1.Obstacle_Resource) {
	if stored := status.GetObstacle(); stored != nil {
		return stored.Kind, stored.Resource
	}
	message := status.GetSentence()
	switch status.GetReason() {
	case apiv1.WaitReason_WAIT_REASON_RESOURCES, apiv1.WaitReason_WAIT_REASON_REQ_NODE_NOT_AVAIL:
		if strings.Contains(message, " reserved (") || strings.Contains(message, " recurs after ") {
			return apiv1.Obstacle_KIND_RESERVATION, 0
		}
	case apiv1.WaitReason_WAIT_REASON_QOS_LIMIT, apiv1.WaitReason_WAIT_REASON_ASSOCIATION_LIMIT:
		return limitOfFrozenMessage(message, status.GetReason() == apiv1.WaitReason_WAIT_REASON_QOS_LIMIT)
	}
	return 0, 0
}

// limitOfFrozenMessage reads the messages of released controllers:
//
//	needs 4 GPUs; user ann in qos low may have 12 GPUs at a time; 11 GPUs in use
//	qos low allows 2 nodes for a job, and this one would have 4
func limitOfFrozenMessage(message string, isQOS bool) (apiv1.Obstacle_Kind, apiv1.Obstacle_Resource) {
	if _, amount, isPerJob := strings.Cut(message, " allows "); isPerJob {
		amount, _, _ = strings.Cut(amount, " for a job")
		return apiv1.Obstacle_KIND_JOB_LIMIT, resourceOfAmount(amount)
	}
	_, message, _ = strings.Cut(message, "; ")
	scope, amount, _ := strings.Cut(message, " may ")
	amount, _, _ = strings.Cut(amount, ";")
	kind := apiv1.Obstacle_KIND_TOTAL_LIMIT
	if strings.HasPrefix(scope, "user ") {
		kind = apiv1.Obstacle_KIND_USER_LIMIT
	} else if isQOS && strings.HasPrefix(scope, "account ") {
		kind = apiv1.Obstacle_KIND_ACCOUNT_LIMIT
	}
	return kind, resourceOfAmount(amount)
}

// resourceOfAmount goes by the unit in a text such as "have 12 GPUs at a time".
func resourceOfAmount(text string) apiv1.Obstacle_Resource {
	units := []string{1: " job", " node", " CPU", " GPU", " MiB", " unit", " GPU-hour", " CPU-hour"}
	for resource := apiv1.Obstacle_RESOURCE_CPU_TIME; resource > 0; resource-- {
		if strings.Contains(text, units[resource]) {
			return resource
		}
	}
	return 0
}
