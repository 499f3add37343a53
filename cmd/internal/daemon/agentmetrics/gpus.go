package agentmetrics

import (
	"math/bits"
	"slices"
	"strconv"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

var (
	gpuUtilization = metrics.Family{Name: "muster_gpu_utilization_ratio", Help: "Share of the time in which the GPU ran a kernel."}
	gpuMemory      = metrics.Family{Name: "muster_gpu_memory_used_bytes", Help: "GPU memory in use."}
	gpuPower       = metrics.Family{Name: "muster_gpu_power_watts", Help: "Power that the GPU draws."}
	gpuTemperature = metrics.Family{Name: "muster_gpu_temperature_celsius", Help: "Temperature of the GPU."}

	jobGPUUtilization = metrics.Family{Name: metrics.JobPrefix + "gpu_utilization_ratio", Help: "Utilization of a GPU that is allocated to the job."}
	jobGPUMemory      = metrics.Family{Name: metrics.JobPrefix + "gpu_memory_used_bytes", Help: "Memory in use on a GPU that is allocated to the job."}
)

// GPUProbe has the last answers of the GPU probe. *gpu.Monitor is one; its methods do not ask the driver.
type GPUProbe interface {
	Inventory() (*nodev1.GpuInventory, time.Duration)
	Readings() *nodev1.GpuHealth
}

// jobsByGPU returns the ids of the jobs that hold each GPU, by the GPU's number on the node.
func jobsByGPU(orders []*nodev1.DesiredAttempt) map[uint32][]string {
	jobs := map[uint32][]string{}
	for _, order := range orders {
		id := strconv.FormatUint(uint64(order.GetJob().GetId()), 10)
		for i, word := range order.GetGpuMask() {
			for ; word != 0; word &= word - 1 {
				number := uint32(64*i + bits.TrailingZeros64(word))
				if !slices.Contains(jobs[number], id) { // two attempts of a job that restarts in place
					jobs[number] = append(jobs[number], id)
				}
			}
		}
	}
	return jobs
}

// collectGPUs reports whole GPUs. The driver has no readings of a MIG instance, so its job gets no series.
func collectGPUs(batch *metrics.Batch, node attribute.KeyValue, probe GPUProbe, jobs map[uint32][]string) {
	inventory, _ := probe.Inventory()
	jobsByUUID := map[string][]string{}
	for _, device := range inventory.GetDevices() {
		if device.Number != nil {
			jobsByUUID[device.Uuid] = jobs[*device.Number]
		}
	}
	for _, reading := range probe.Readings().GetGpus() {
		gpu := attribute.String("gpu", strconv.FormatUint(uint64(reading.Index), 10))
		// A value that the driver does not offer is left out, because 0 would be a measurement.
		if reading.PowerMw != nil {
			batch.Gauge(gpuPower, float64(*reading.PowerMw)/1000, node, gpu)
		}
		if reading.TemperatureC != nil {
			batch.Gauge(gpuTemperature, float64(*reading.TemperatureC), node, gpu)
		}
		reportUse := func(ofGPU, ofJob metrics.Family, value float64) {
			batch.Gauge(ofGPU, value, node, gpu)
			for _, id := range jobsByUUID[reading.Uuid] {
				batch.Gauge(ofJob, value, node, gpu, attribute.String("job_id", id))
			}
		}
		if reading.UtilizationPercent != nil {
			reportUse(gpuUtilization, jobGPUUtilization, float64(*reading.UtilizationPercent)/100)
		}
		if reading.MemoryUsedMb != nil {
			reportUse(gpuMemory, jobGPUMemory, float64(*reading.MemoryUsedMb<<20))
		}
	}
}
