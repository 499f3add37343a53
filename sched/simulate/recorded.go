package simulate

import (
	"maps"
	"slices"
)

// WaitComparison has the real and the simulated waits of the same jobs, in seconds.
type WaitComparison struct {
	// Queue is empty for all jobs.
	Queue      string `json:"queue"`
	Jobs       int    `json:"jobs"`
	RealS      Spread `json:"real_wait_s"`
	SimulatedS Spread `json:"simulated_wait_s"`
}

func compareWaits(outcomes []Outcome) []WaitComparison {
	recorded, simulated := map[string][]float64{}, map[string][]float64{}
	for i := range outcomes {
		o := &outcomes[i]
		if !o.ran() || o.Job.Wait == nil {
			continue
		}
		for _, queue := range slices.Compact([]string{"", o.Job.Queue}) {
			recorded[queue] = append(recorded[queue], o.Job.Wait.Seconds())
			simulated[queue] = append(simulated[queue], (o.Start - o.Job.Submit).Seconds())
		}
	}
	var all []WaitComparison
	for _, queue := range slices.Sorted(maps.Keys(recorded)) {
		all = append(all, WaitComparison{queue, len(recorded[queue]), spreadOf(recorded[queue]), spreadOf(simulated[queue])})
	}
	return all
}
